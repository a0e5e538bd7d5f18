# SPDX-License-Identifier: Apache-2.0
"""``wal dump --snapshot``: find a snapshot and print it, without the program's classes. Nothing here may unpickle."""
