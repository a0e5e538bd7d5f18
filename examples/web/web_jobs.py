"""
Serve with ``uvicorn web_jobs:app --workers 3``, and run the worker with ``python web_jobs.py``.

A crash or a retried request can send an email twice.
"""

import signal
from dataclasses import dataclass

from fastapi import FastAPI, Request, Response

import wal


@dataclass
class Email:
    to: str
    text: str


app = FastAPI()
queue = wal.Queue("emails", wal.JSON(Email))


@app.post("/emails", status_code=202)
def accept(email: Email) -> dict[str, int]:
    [job] = queue.put(email)  # durable on return
    return {"job": job}


@app.exception_handler(wal.WALFailedError)
def restart(request: Request, error: wal.WALFailedError) -> Response:  # such as a full disk
    signal.raise_signal(signal.SIGTERM)  # the supervisor restarts the process
    return Response("Please try again later", 503)


def send(email: Email) -> None:
    print("sending an email to", email.to, flush=True)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda signal, frame: queue.close())  # finish running jobs, then exit
    queue.run(send, workers=4)
