//! Nodes that are nearly out of disk.

use super::scripts::check;

#[test]
fn a_full_node_keeps_its_tasks_and_takes_new_ones_when_it_has_capacity_again() {
    check(
        "node a
         node b
         service web 2
         full b
         scale web 4
         service only 1 constraint=node.hostname==b
         service agent global
         = agent.0@a agent.0@b only.1@- web.1@a web.2@b web.3@a web.4@a
         refused agent.0 nearly out of disk space on `b`
         refused only.1 nearly out of disk space on `b`
         containers 5
         roomy b
         containers 7",
    );
}

#[test]
fn a_successor_leaves_a_full_node_only_if_another_takes_it() {
    check(
        "node a
         node b
         service web 2
         full b
         fail web.2
         = web.1@a web.2@a
         full a
         fail web.1
         scale web 3
         = web.1@a web.2@a web.3@-",
    );
}

#[test]
fn an_update_on_a_full_node_leaves_nothing_stopped() {
    for service in ["1 volume=data", "1 port=80", "1 start-first", "global", "global port=80"] {
        check(&format!(
            "history 0
             node a
             service db {service}
             full a
             update db
             wait 10
             state db completed
             containers 1"
        ));
    }
}
