# shellcheck shell=sh
# A database that numbers rows, and prints each that it has stored. It stores the last one while it ends, and doesn't end while /hold exists.
# A row has the name of the working directory, which tells the engines apart.
store() { row=$(($(wc -l </data/rows) + 1)); echo "$row $1" | tee -a /data/rows; }
trap 'touch /ending; while [ -e /hold ]; do sleep 0.1; done; rm /ending; store last; exit' TERM
touch /data/rows
while :; do store "${PWD#/}"; sleep 0.2; done
