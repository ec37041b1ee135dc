# shellcheck shell=bash
shoal run -dit --name shell busybox sh
terminal 'shoal attach --detach-keys ctrl-x shell'
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
types 'echo $((6 * 7))\n'
shows 42
types '\030'
ends_with 1
terminal 'shoal attach shell'
types 'exit 9\n'
ends_with 9

id=$(echo piped | shoal run -i -a stdin busybox cat)
soon prints piped shoal logs "$id"
