# shellcheck shell=bash
# `background NAME COMMAND…` starts a server or a client beside a test, with its output in NAME.log.
# The script first sets `background_in` to a command that enters the right network, and in the end
# it kills the processes in `started`.
started=()
background() { "${background_in[@]:?}" "${@:2}" >>"$1.log" 2>&1 8>&- 9<&- & started+=($!); }
