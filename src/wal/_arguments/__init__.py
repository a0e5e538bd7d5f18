# SPDX-License-Identifier: Apache-2.0
"""Parsing and validating what users pass in: flags, counts, times and the location of a log."""
