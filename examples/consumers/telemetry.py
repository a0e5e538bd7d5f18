"""
Buffer OpenTelemetry spans on disk. ``python telemetry.py URL`` forwards them to a collector.

Add ``BatchSpanProcessor(DiskExporter("spans"))`` to the tracer provider of each process, and pass a URL such as
``http://localhost:4318/v1/traces``. The buffer holds up to 100 MB. After a crash or a timeout, the collector may
receive a span twice.
"""

import sys
import time
from collections.abc import Sequence

import httpx
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.sdk.trace.export import SpanExporter, SpanExportResult

import wal


class DiskExporter(SpanExporter):
    def __init__(self, path: str) -> None:
        self.log = wal.open(path, keep=wal.Keep(bytes=100_000_000))

    def export(self, spans: Sequence[ReadableSpan]) -> SpanExportResult:
        self.log.append(encode_spans(spans).SerializeToString())
        return SpanExportResult.SUCCESS

    def shutdown(self) -> None:
        self.log.close()


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: python telemetry.py URL")
    if not wal.exists("spans"):
        sys.exit('There is no log "spans" yet. First run a program that traces with DiskExporter("spans").')
    headers = {"Content-Type": "application/x-protobuf"}
    with wal.consumer("spans", "collector") as spans:
        while True:
            try:
                batch = spans.poll(timeout_s=None)
                content = b"".join(data for _, data in batch)  # concatenated protobufs merge
                httpx.post(sys.argv[1], content=content, headers=headers).raise_for_status()
                spans.commit(batch[-1][0])
            except wal.CompactedError:  # retention dropped spans during an outage
                spans.seek("oldest")
            except httpx.HTTPError:
                time.sleep(1)
