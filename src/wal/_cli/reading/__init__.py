# SPDX-License-Identifier: Apache-2.0
"""The contents of local and remote logs, for ``dump``, ``follow`` and ``jobs``."""
