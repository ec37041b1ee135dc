# shellcheck shell=sh
# Stands in for the proxy in the tests of upkeep.rs.
while header=$(dd bs=1 count=5 status=none | od -An -tu1) && [ -n "$header" ]; do
    # shellcheck disable=SC2086 # Each byte becomes an argument.
    set -- $header
    if [ "$5" = 1 ]; then
        new=$(dd bs=1 count=1 status=none)
        [ "$new" = x ] && exit 1
        [ "$new" = r ] && printf '\0\0\0\0\201' >&0 && continue
        state=$new
    fi
    printf '\11\0\0\0\200%s%8d' "$state" $$ >&0
done
