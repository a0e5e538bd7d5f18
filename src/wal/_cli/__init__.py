# SPDX-License-Identifier: Apache-2.0
"""The ``wal`` command, built on typer and rich."""
