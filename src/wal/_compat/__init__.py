# SPDX-License-Identifier: Apache-2.0
"""Adapters for the API and formats of commit 1920e17. ``_deprecation`` imports them on first use."""
