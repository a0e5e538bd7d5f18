# SPDX-License-Identifier: Apache-2.0
"""Running inside a host program: its signal handlers, threads and decimal settings, and what its callbacks return."""
