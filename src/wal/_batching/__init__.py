# SPDX-License-Identifier: Apache-2.0
"""``Batcher``, and what it shares with ``wal.aio.Batcher``."""
