//! Connects the proxy's handle to the engine, which knows who has published a port.

use futures_util::FutureExt as _;
use shoal_engine::{EngineHandle, EngineOptions, ListFilter};
use shoal_ingress::{ProxyHandle, ProxyOptions};

/// The access log, in the data root.
const ACCESS_LOG: &str = "access.log";

pub(crate) fn proxy_handle(options: &EngineOptions, engine: &EngineHandle) -> ProxyHandle {
    let engine = engine.clone();
    ProxyHandle::start(ProxyOptions {
        exe: options.exe.clone(),
        run_root: options.run_root.clone(),
        access_log: options.data_root.join(ACCESS_LOG),
        log: "info".to_owned(),
        port_holder: Box::new(move |port| container_with(engine.clone(), port).boxed()),
    })
}

async fn container_with(engine: EngineHandle, port: u16) -> Option<String> {
    let running = engine.list_shared(ListFilter::default()).await.ok()?;
    let holder =
        running.iter().find(|it| it.network.ports.iter().any(|it| it.host_port == port))?;
    Some(format!("the container `{}`", holder.name))
}
