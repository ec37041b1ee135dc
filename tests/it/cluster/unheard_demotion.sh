# shellcheck shell=bash
# manager3 is demoted and promoted again while its cable is cut, so it never gets a worker's certificate.
. "${0%/*}/../harness/story.sh"

votes() { sorted docker node ls --format '{{.ManagerStatus}}'; }

soon is 'Leader Reachable Reachable' votes
# A manager checks its place two seconds after its start, and shows nothing of that. This test script tests what happens after that.
sleep 4
host unplug manager3
soon is down docker node inspect -f '{{.Status.State}}' manager3
soon shoal node demote manager3
soon is none docker node inspect -f '{{with .ManagerStatus}}member{{else}}none{{end}}' manager3
soon shoal node promote manager3
host plug manager3
soon is 'Leader Reachable Reachable' votes
soon on manager3 shoal node update --label-add back=yes manager3
