# SPDX-License-Identifier: Apache-2.0
"""One module per command. Each is a function that returns an exit code; ``app`` registers them."""
