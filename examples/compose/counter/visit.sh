#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\nvisit %s on %s\n' "$(redis-cli -h store incr visits)" "$(hostname)"
