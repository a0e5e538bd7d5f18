# SPDX-License-Identifier: Apache-2.0
"""
The segment engine, which a ``WAL`` and a value log share. It stores bytes, and knows no record class or codec.

``format`` has the bytes of one segment file, and ``directory`` a directory of them, with the group commit.
"""
