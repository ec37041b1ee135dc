//! The load of a whole cluster.

use crate::harness::{eventually, with_cluster};

#[test]
fn root_top_sums_up_services_and_names_an_unreachable_node() {
    with_cluster(1, 1, async |test| {
        for service in [
            "--name idle --constraint node.role==worker busybox sleep 1000",
            "--name spin --mode global --limit-cpu 0.1 busybox dd if=/dev/zero of=/dev/null",
        ] {
            test.shoal("manager1", &format!("svc create -d --no-resolve-image {service}")).await;
        }
        test.wait_running("manager1", "idle", 1).await;
        test.wait_running("manager1", "spin", 2).await;
        let shown = test.shoal("manager1", "top --no-stream").await;
        let rows: Vec<Vec<_>> =
            shown.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[1][..3], ["manager1", "ready", "1"], "{shown}");
        assert_eq!(rows[2][..3], ["worker1", "ready", "2"], "{shown}");
        assert_eq!(rows[5][..3], ["spin", "2", "2"], "the busiest comes first: {shown}");
        assert_eq!(rows[6][..3], ["idle", "1", "1"], "{shown}");

        let stats = "stats --cluster --no-stream --format {{.Service}}@{{.Node}}";
        assert!(test.shoal("manager1", stats).await.contains("idle@worker1\n"));
        assert!(test.refused("worker1", stats).await.contains("manager"));

        test.cluster().host("worker1").unwrap().strike().unwrap();
        eventually("the worker is shown without numbers", async || {
            let shown = test.shoal("manager1", "top --no-stream").await;
            if shown.contains("it is down") && shown.contains("spin") { Ok(()) } else { Err(shown) }
        })
        .await;
    });
}
