# SPDX-License-Identifier: Apache-2.0
"""Adapters for the API and formats of early 0.1. ``_deprecation`` imports them on first use."""
