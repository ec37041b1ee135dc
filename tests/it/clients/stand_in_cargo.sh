#!/bin/sh
echo "$*" >>"$HOME/cargo.log"
[ "$1" = build ] || exit 0
[ ! -e "$HOME/broken" ] || exit 1
while [ "$1" != --target ]; do shift; done
mkdir -p "$HOME/target/$2/$4"
printf '#!/bin/sh\necho %s\n' "$2" >"$HOME/target/$2/$4/shoal"
