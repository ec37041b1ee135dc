# shellcheck shell=bash
# A login finds another manager automatically, and a manager that is cut off lets nobody in.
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
has NAME as anna shoal volume ls

# What is handed out now leads to a manager that is up. A link for the browser has the address that the client has used.
second=$(docker node inspect -f '{{.Status.Addr}}' manager2):7443
link=$(shoal user invite bert --role viewer --stack shop)
has "//$second/" echo "$link"
has bert as bert shoal user login --name team "$link"
has "tcp://$second" shoal token create late --role viewer --stack shop
has "https://$second" eval 'shoal access show || true'
has "https://$second/#code=" as bert shoal ui --link
lacks "https://$port_address" as anna shoal ui --link
as carl shoal user login --name team --address localhost:7443 "$(shoal user invite carl --role viewer --stack shop)"
has 'https://localhost:7443/#code=' as carl shoal ui --link

host plug manager1
soon is 401 as ci status_of /shoal/v1/whoami

# The outage has refused nobody.
reasons() { (set -o pipefail; shoal audit --outcome refused --format '{{.Reason}}' | sort -u); }
soon is 'unknown credential' reasons
