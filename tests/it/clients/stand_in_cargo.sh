#!/bin/sh
# The demo's build names no target.
case "$*" in build*--target*) ;; *) exit 0 ;; esac
[ ! -e "$HOME/broken" ] || exit 1
while [ "$1" != --target ]; do shift; done
mkdir -p "$HOME/target/$2/$4"
printf '#!/bin/sh\necho %s\n' "$2" >"$HOME/target/$2/$4/shoal"
