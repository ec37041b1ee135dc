//! Compares the routes that Shoal derives from Traefik's labels with the real Traefik's.
//!
//! Traefik reads generated services from a stand-in for Docker's API, and the proxy gets the routes
//! of the same labels. Both are then sent the same requests. `SEED` and `ROUNDS` choose other
//! labels.

mod options;

use crate::process::{self, Process, ReservedPort};
use crate::site::{Site, Tasks, tcp};
use crate::traefik_labels::{self, Case, Generator};
use crate::wire::{Message, Wire};
use parking_lot::Mutex;
use serde_json::json;
use shoal_model::cluster::Redacted;
use shoal_model::route::proxy::ProxyRoute;
use shoal_model::route::traefik::{EntryPoint, LabelRouteState, TraefikSettings};
use shoal_model::{Labels, ServiceId, ServiceSpec};
use shoal_traefik::{Definitions, Input, Translation};
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

const CASES_PER_ROUND: usize = 8;
const REQUESTS_PER_CASE: usize = 60;
const PATHS: [&str; 16] = [
    "/",
    "/",
    "/x",
    "/admin",
    "/admin/",
    "/admin/x",
    "/admin.php",
    "/admin/open/x",
    "/ADMIN",
    "//admin/x",
    "/%61dmin/x",
    "/x/../admin",
    "/api",
    "/api/",
    "/api/x",
    "/hidden",
];
/// The credentials to try: none, those of `ann` and `bob`, a wrong password, and the token that
/// forward authentication requires.
const CREDENTIALS: [&str; 6] = [
    "",
    "",
    "Authorization: Basic YW5uOnNlY3JldA==\r\n",
    "Authorization: Basic Ym9iOm90aGVy\r\n",
    "Authorization: Basic YW5uOndyb25n\r\n",
    "Authorization: Basic YW5uOnNlY3JldA==\r\nToken: yes\r\n",
];

fn evaluate(
    [theirs, ours]: &[Message; 2],
    case: &Case,
    translation: &Translation,
) -> Result<(), &'static str> {
    if ours.get("task").is_none() {
        return Ok(());
    }
    if theirs.get("task").is_none() {
        return Err("the proxy serves what Traefik refuses");
    }
    // The chosen task is not compared in three cases. Traefik chooses at random between equal
    // priorities, a wildcard host leads to the tasks of another test case, and a closed router that
    // protects nothing may be omitted.
    let has_wildcard = translation.all_reports().any(|report| report.name.starts_with("*."));
    let is_left_out = translation
        .all_reports()
        .any(|report| report.state == LabelRouteState::Closed && case.has(&report.source));
    if has_wildcard || is_left_out || case.has_equal_priorities() {
        return Ok(());
    }
    if theirs.get("task") != ours.get("task") {
        return Err("the request goes to another service than in Traefik");
    }
    if theirs.get("password").is_none() && ours.get("password").is_some() {
        return Err("the task gets a password that Traefik removes");
    }
    Ok(())
}

impl Case {
    fn has(&self, service: &str) -> bool {
        self.services.iter().any(|spec| spec.name == service)
    }

    fn has_equal_priorities(&self) -> bool {
        let mut priorities = Vec::new();
        for labels in self.services.iter().map(|spec| &spec.labels) {
            for (key, rule) in labels.iter().filter(|(key, _)| key.ends_with(".rule")) {
                let given =
                    labels.get(&key.replace(".rule", ".priority")).filter(|text| *text != "0");
                priorities.push(given.cloned().unwrap_or(rule.len().to_string()));
            }
        }
        priorities.sort();
        priorities.windows(2).any(|pair| pair[0] == pair[1])
    }
}

fn describe(case: &Case, translation: &Translation) -> String {
    let labels = Vec::from_iter(case.services.iter().map(|spec| &spec.labels));
    let reports = translation
        .all_reports()
        .filter(|report| case.has(&report.source) || report.name.starts_with('*'));
    format!("{labels:#?}\n{}", Vec::from_iter(reports.map(ToString::to_string)).join("\n"))
}

/// Returns every service with its id. The id's last digit is the number of the service's task.
fn services(cases: &[Case]) -> impl Iterator<Item = (u16, &ServiceSpec)> {
    (1..).zip(cases).flat_map(|(case, found)| (case * 10 + 1..).zip(&found.services))
}

/// Translates the labels to routes, with the settings that an operator would use for this Traefik.
/// The entry point `vpn` is left unconfigured.
fn translate(cases: &[Case], file: &str) -> Translation {
    let settings = TraefikSettings {
        is_reviewed: true,
        harmless_labels: vec!["traefik.constraint-label=public".to_owned()],
        entry_points: [("lan".to_owned(), EntryPoint::Private)].into(),
        ..TraefikSettings::default()
    };
    let labelled = services(cases)
        .filter_map(|(id, spec)| Definitions::of_service(process::service(id), spec));
    let mut sources = Vec::from_iter(labelled);
    sources.push(Definitions::of_file("file", &Labels::new(), file.as_bytes()).unwrap());
    let sources = sources.iter().collect();
    shoal_traefik::translate(&Input { settings: &settings, sources, own_routes: Vec::new() })
}

fn serve(site: &mut Site, translation: &Translation, auth_port: u16) {
    let auth_id = ServiceId::MAX;
    site.change(|state| {
        state.services.insert(auth_id, process::backends(auth_port, &[1]));
        for id in (1..=CASES_PER_ROUND as u16).flat_map(|case| case * 10 + 1..=case * 10 + 3) {
            state.services.insert(process::service(id), process::backends(id, &[(id % 10) as u8]));
        }
        state.routes.clear();
        for (key, made) in &translation.routes {
            let options = made.spec.options.clone();
            let route = ProxyRoute {
                service_id: made.service_id,
                htpasswd: (!options.users.is_empty()).then(|| Redacted(options.users.join("\n"))),
                auth_service_id: options.forward_auth.as_ref().map(|_| auth_id),
                options,
                ..process::route(made.spec.port)
            };
            state.routes.insert(key.clone(), route);
        }
    });
}

#[derive(Debug)]
struct Request {
    /// The last byte of the client's IP address.
    client: u8,
    is_tls: bool,
    method: &'static str,
    path: &'static str,
    headers: &'static str,
}

impl Request {
    fn generate(generator: &mut Generator) -> Self {
        Self {
            client: generator.pick(&[1, 2]),
            is_tls: generator.pick(&[true, true, true, false]),
            method: generator.pick(&["GET", "GET", "POST"]),
            path: generator.pick(&PATHS),
            headers: generator.pick(&CREDENTIALS),
        }
    }
}

/// The connections to one proxy for one host.
struct Client<'a> {
    site: &'a Site,
    host: &'a str,
    /// The proxy's HTTP and HTTPS ports.
    ports: [u16; 2],
    wires: BTreeMap<(u8, bool), Wire>,
}

impl<'a> Client<'a> {
    fn new(site: &'a Site, host: &'a str, ports: [u16; 2]) -> Self {
        Self { site, host, ports, wires: BTreeMap::new() }
    }

    fn ask(&mut self, request: &Request) -> Message {
        let Request { client, is_tls, method, path, headers } = *request;
        let wire = self.wires.entry((client, is_tls)).or_insert_with(|| {
            let stream = tcp(client, self.ports[usize::from(is_tls)]);
            if is_tls { self.site.secure(stream, self.host, "http/1.1") } else { Wire::new(stream) }
        });
        let host = self.host;
        let answer = wire.ask(format!(
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Content-Length: 0\r\n\r\n"
        ));
        if answer.get("connection") == Some("close") {
            self.wires.remove(&(client, is_tls));
        }
        answer
    }
}

struct Traefik {
    _process: Process,
    _ports: [ReservedPort; 4],
    http: u16,
    https: u16,
    /// The service list that the fake Docker API returns.
    services: Arc<Mutex<String>>,
}

impl Traefik {
    fn start(dir: &Path, file: &str) -> Self {
        let services = Arc::new(Mutex::new("[]".to_owned()));
        let listed = Arc::clone(&services);
        let api = Tasks::start(move |head, wire| {
            let body = docker_api(head.target(), &listed.lock());
            wire.answer(
                200,
                "Api-Version: 1.47\r\nContent-Type: application/json\r\n",
                if head.line.starts_with("HEAD") { "" } else { &body },
            );
            Some(())
        });
        std::fs::write(dir.join("dynamic.yml"), file).unwrap();
        let ports = [(); 4].map(|()| ReservedPort::new());
        let [http, https, lan, vpn] = ports.each_ref().map(ReservedPort::number);
        let flags = format!(
            "--global.checknewversion=false --log.level=FATAL --providers.providersthrottleduration=10ms \
             --entrypoints.web.address=127.0.0.1:{http} --entrypoints.websecure.address=127.0.0.1:{https} \
             --entrypoints.websecure.http.tls=true --entrypoints.lan.address=127.0.0.1:{lan} \
             --entrypoints.vpn.address=127.0.0.1:{vpn} --providers.file.filename={}/dynamic.yml \
             --providers.swarm.endpoint=tcp://127.0.0.1:{} --providers.swarm.refreshseconds=200ms \
             --providers.swarm.exposedbydefault=false --serverstransport.insecureskipverify=true \
             --providers.swarm.constraints=!Label(`traefik.constraint-label`,`inner`)",
            dir.display(),
            api.port
        );
        let mut command = Command::new("traefik");
        let child = command.args(flags.split(' ')).stdin(Stdio::null()).spawn();
        let process = Process(
            child.expect("Traefik 3 is on the PATH, or `cargo xtask test` has installed it"),
        );
        Self { _process: process, _ports: ports, http, https, services }
    }

    /// Waits until Traefik has loaded these labels and its configuration file, on both ports. An
    /// extra marker service shows this by returning `round` in a header.
    fn read(&self, site: &Site, cases: &[Case], round: u64) {
        let round = round.to_string();
        let marker = [
            ("enable", "true"),
            ("http.services.round.loadbalancer.server.port", "1"),
            ("http.middlewares.round.headers.customresponseheaders.round", &round),
            ("http.routers.round.rule", "Host(`round.any.test`)"),
            ("http.routers.round.priority", "9999"),
            ("http.routers.round.service", "noop@internal"),
            ("http.routers.round.middlewares", "round,idle@file"),
        ];
        let labels = marker.map(|(key, value)| (format!("traefik.{key}"), value.to_owned())).into();
        let marker = ServiceSpec { name: "round".to_owned(), labels, ..ServiceSpec::default() };
        let listed = services(cases).chain([(1, &marker)]).map(|(id, spec)| {
            json!({
                "ID": format!("id-{}-{}", spec.name, id % 10),
                "Spec": {"Name": spec.name, "Labels": spec.labels, "EndpointSpec": {"Mode": "vip"}},
                "Endpoint": {"VirtualIPs": [{"NetworkID": "net", "Addr": "127.0.0.9/8"}]},
            })
        });
        *self.services.lock() = json!(Vec::from_iter(listed)).to_string();
        let deadline = Instant::now() + Duration::from_secs(120);
        let has_round = |is_tls| {
            let request = Request { client: 1, is_tls, method: "GET", path: "/", headers: "" };
            let mut user = Client::new(site, "round.any.test", [self.http, self.https]);
            user.ask(&request).get("round") == Some(&round)
        };
        let listens = || TcpStream::connect(("127.0.0.1", self.http)).is_ok();
        while !(listens() && has_round(false) && has_round(true)) {
            assert!(Instant::now() < deadline, "Traefik does not read the labels of round {round}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Implements the part of Docker's API that Traefik's Swarm provider uses.
fn docker_api(target: &str, services: &str) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let answer = match path.rsplit('/').next() {
        Some("services") => return services.to_owned(),
        Some("networks") => json!([{"Id": "net", "Name": "net"}]),
        Some("tasks") => {
            let id = query.split("%22").find(|word| word.starts_with("id-")).unwrap();
            let address = format!("127.0.0.{}/8", id.rsplit('-').next().unwrap());
            let attachment = json!({"Network": {"ID": "net"}, "Addresses": [address]});
            json!([{"ID": id, "Slot": 1, "Status": {"State": "running"}, "NetworksAttachments": [attachment]}])
        }
        _ => json!({"Version": "27.0.0", "ApiVersion": "1.47"}),
    };
    answer.to_string()
}

mod ci {
    use super::*;

    #[test]
    fn proxy_never_serves_what_traefik_refuses() {
        let number =
            |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
        let tasks = Tasks::start(|head, wire| {
            let password = head.get("authorization").map_or("", |_| "Password: seen\r\n");
            wire.answer(200, &format!("Task: {}\r\n{password}", head.get("task")?), head.target());
            Some(())
        });
        let auth = Tasks::start(|head, wire| {
            wire.answer(if head.get("token").is_some() { 200 } else { 401 }, "", "");
            Some(())
        });
        let mut site = Site::new(tasks.port);
        let file = traefik_labels::file(site.dir.path().to_str().unwrap());
        let traefik = Traefik::start(site.dir.path(), &file);
        let mut generator = Generator::new(number("SEED", 1), tasks.port, auth.port);
        let mut served = [0, 0];
        for round in 0..number("ROUNDS", 15) {
            let cases = Vec::from_iter(
                (0..CASES_PER_ROUND).map(|at| generator.case(&format!("c{round}x{at}"))),
            );
            traefik.read(&site, &cases, round);
            let translation = translate(&cases, &file);
            serve(&mut site, &translation, auth.port);
            for case in &cases {
                let mut theirs = Client::new(&site, &case.host, [traefik.http, traefik.https]);
                let mut ours = Client::new(&site, &case.host, [site.http, site.https]);
                for _ in 0..REQUESTS_PER_CASE {
                    let request = Request::generate(&mut generator);
                    let answers = [theirs.ask(&request), ours.ask(&request)];
                    if let Err(fault) = evaluate(&answers, case, &translation) {
                        panic!(
                            "{fault}\n{request:?}\n{answers:#?}\n{}",
                            describe(case, &translation)
                        );
                    }
                    for (count, answer) in served.iter_mut().zip(&answers) {
                        *count += usize::from(answer.get("task").is_some());
                    }
                }
            }
        }
        let [theirs, ours] = served;
        println!("Traefik has served {theirs} requests, and the proxy {ours} of them");
        assert!(
            ours * 4 > theirs && theirs > 100,
            "too little is served for a comparison: {served:?}"
        );
    }
}
