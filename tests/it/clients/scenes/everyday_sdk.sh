# shellcheck shell=bash
# SHOAL_LIBRARIES is where `cargo xtask` has installed Docker's SDK for Python.
"$SHOAL_LIBRARIES/python/bin/python" "${scenes:?}/sdk.py"
soon nothing_is_left
