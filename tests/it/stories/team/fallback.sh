# shellcheck shell=bash
# A login finds another manager by itself, and a manager that is cut off lets nobody in.
. "${0%/*}/lib.sh"

open_port
# manager1 is not the leader, so the invitation is traded through a follower.
[ "$(leader)" != manager1 ] || { host restart manager1; soon on manager2 lacks manager1 leader; }
invite anna --role viewer --stack shop
new_token ci --role viewer --stack shop
soon is ci as ci shoal whoami -f '{{.Name}}'

host unplug manager1
use manager2
soon shoal token rm ci
soon is 503 as ci status_of /shoal/v1/whoami

client_host=manager2
is anna as anna shoal whoami -f '{{.Name}}'
has 'using the manager' as anna shoal whoami

host plug manager1
soon is 401 as ci status_of /shoal/v1/whoami
