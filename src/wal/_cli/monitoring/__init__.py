# SPDX-License-Identifier: Apache-2.0
"""The health of logs as seen from outside, for ``ls``, ``top`` and ``metrics``."""
