//! Managers that have written more than their log keeps.

use crate::daemon::files::raft_files;
use crate::daemon::full_disk::bulky;
use crate::harness::{TestCluster, eventually, with_cluster};
use crate::security::identities::{inside_async, stored};
use shoal_model::control::request::CreateService;
use shoal_model::control::{ControlRequest, ControlResponse};
use shoal_model::rpc::Method;
use shoal_model::{ServiceId, ServiceMode, ServiceSpec};
use shoal_transport::{Endpoint, EndpointOptions, Expect, IdentityHandle, call};
use std::net::SocketAddr;
use std::time::Duration;

const MANAGERS: [&str; 3] = ["manager1", "manager2", "manager3"];

/// More entries than the Raft log retains after a snapshot.
const SMALL_WRITES: u64 = 1_400;

/// The number of large writes, which together fill more than one segment of the log.
const LARGE_WRITES: u32 = 18;

/// Creates services one after the other, so that each is a separate log entry.
fn write_many(test: &TestCluster, host: &str) {
    let identity = stored(test, host);
    let addr = SocketAddr::new(test.cluster().host(host).unwrap().address.into(), 2377);
    inside_async(test, host, async move || {
        let any = "0.0.0.0:0".parse().unwrap();
        let shown = IdentityHandle::new(Some(identity));
        let endpoint = Endpoint::bind(any, shown, EndpointOptions::control()).unwrap();
        for number in 1..=SMALL_WRITES {
            let mut spec = ServiceSpec {
                name: format!("small{number}"),
                mode: ServiceMode::Replicated { replicas: 0 },
                ..ServiceSpec::default()
            };
            spec.task.container.image = "busybox".to_owned();
            let request = ControlRequest::from(CreateService {
                id: ServiceId::from_bits(u128::from(number)),
                spec: Box::new(spec),
                is_strict: false,
            });
            let deadline = Duration::from_secs(5);
            let expect = Expect::AnyManager;
            let made: ControlResponse =
                call(&endpoint, addr, expect, Method::Control, &request, deadline).await.unwrap();
            assert!(matches!(made, ControlResponse::ServiceCreated(_)));
        }
        endpoint.shutdown().await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_managers_start_again_when_the_beginning_of_their_log_is_gone() {
        with_cluster(3, 0, async |test| {
            let set = ["swarm", "update", "--snapshot-interval", "100"];
            test.docker("manager1", &set).await;
            for number in 0..LARGE_WRITES {
                assert!(bulky(test, "manager1", number).await);
            }
            let leader = test.leader("manager1").await;
            write_many(test, &leader);
            eventually("every manager has deleted a segment", async || {
                let logs = MANAGERS.map(|host| raft_files(test, host, "log-"));
                let first =
                    |log: &Vec<std::path::PathBuf>| log[0].ends_with("log-0000000000000000");
                if logs.iter().any(first) { Err(format!("{logs:?}")) } else { Ok(()) }
            })
            .await;
            for host in MANAGERS {
                let host = test.cluster_mut().host_mut(host).unwrap();
                host.kill_daemon().await.unwrap();
            }
            for host in MANAGERS {
                test.cluster_mut().restart_daemon(host).await.unwrap();
            }
            let count = SMALL_WRITES as usize + LARGE_WRITES as usize;
            for host in MANAGERS {
                eventually("it has everything", async || {
                    let found = test.try_shoal(host, "svc ls -q").await;
                    match found.map(|found| found.lines().count()) {
                        Ok(found) if found == count => Ok(()),
                        found => Err(format!("{host}: {found:?}")),
                    }
                })
                .await;
            }
            let create = "svc create -d -q --name after --replicas 0 busybox";
            test.shoal("manager1", create).await;
        });
    }
}
