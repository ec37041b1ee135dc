//! Generates Traefik labels for services, including the mistakes and tricks found in real users'
//! labels.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use shoal_model::{Labels, ServiceSpec};

/// The user `ann` with the password `secret`, and `bob` with `other`.
const ANN: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
const BOB: &str = "bob:{SHA}0JQeaNqPOBUf+Gph/Fn3xc+fyqI=";

/// The services of one host. The Nth service, counted from 1, is served by task number N.
pub(crate) struct Case {
    pub(crate) host: String,
    pub(crate) services: Vec<ServiceSpec>,
}

pub(crate) struct Generator {
    pub(crate) random: StdRng,
    /// The port of all tasks, and that of the server for forward authentication.
    task_port: u16,
    auth_port: u16,
}

/// Returns Traefik's configuration file. `dir` contains the certificate.
pub(crate) fn file(dir: &str) -> String {
    format!(
        "tls:\n  certificates:\n    - {{certFile: {dir}/site.crt, keyFile: {dir}/site.key}}\n  options:\n    \
         modern: {{minVersion: VersionTLS12}}\nhttp:\n  middlewares:\n    \
         office: {{ipAllowList: {{sourceRange: [127.0.0.2/32]}}}}\n    \
         login: {{basicAuth: {{users: ['{ANN}'], removeHeader: true}}}}\n    \
         idle: {{compress: {{}}}}\n    \
         both: {{chain: {{middlewares: [office, login]}}}}\n  routers:\n    \
         hidden: {{rule: 'PathPrefix(`/hidden`)', priority: 500, service: noop@internal}}\n"
    )
}

impl Generator {
    pub(crate) fn new(seed: u64, task_port: u16, auth_port: u16) -> Self {
        Self { random: StdRng::seed_from_u64(seed), task_port, auth_port }
    }

    pub(crate) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.random).unwrap()
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    /// Generates a case. All names in its labels begin with `name`, so that cases can affect each
    /// other only through their routing rules.
    pub(crate) fn case(&mut self, name: &str) -> Case {
        let host = format!("{name}.any.test");
        let count = self.random.random_range(1..=3);
        let services = (1..=count).map(|number| self.service(name, &host, number)).collect();
        Case { host, services }
    }

    fn service(&mut self, case: &str, host: &str, number: u8) -> ServiceSpec {
        let name = format!("{case}-{number}");
        let mut lines =
            vec![format!("http.services.{name}.loadbalancer.server.port={}", self.task_port)];
        if !self.one_in(15) {
            lines.push("enable=true".to_owned());
        }
        if self.one_in(5) {
            let odd = self.pick(&[
                "enable=false",
                "enable=",
                "enable=yes",
                "constraint-label=inner",
                "constraint-label=public",
                "swarm.network=net",
                "swarm.netwrok=net",
                "http.middlewares.idle.retry.attempts=many",
                "http.middlewares.idle.digestauth.user=a:b:c",
            ]);
            lines.push(odd.to_owned());
        }
        for letter in ["a", "b", "c"] {
            if self.one_in(number.into()) && !self.one_in(3) && (number == 1 || self.one_in(3)) {
                let settings = self.middleware().into_iter();
                lines.extend(
                    settings.map(|rest| format!("http.middlewares.{case}-{letter}.{rest}")),
                );
            }
        }
        for router in 0..self.random.random_range(1..=2) {
            let owner = if self.one_in(25) { case } else { &name };
            let settings = self.router(case, host).into_iter();
            lines.extend(settings.map(|rest| format!("http.routers.{owner}-{router}.{rest}")));
        }
        let label = |line: &String| {
            line.split_once('=').map(|(key, value)| (format!("traefik.{key}"), value.to_owned()))
        };
        ServiceSpec {
            name,
            labels: Labels::from_iter(lines.iter().filter_map(label)),
            ..Default::default()
        }
    }

    fn router(&mut self, case: &str, host: &str) -> Vec<String> {
        let mut settings = vec![format!("rule={}", self.rule(host))];
        if self.one_in(3) {
            settings
                .push(format!("priority={}", self.pick(&["1", "2", "30", "45", "100", "-1", "0"])));
        }
        if self.one_in(2) {
            let names = [
                "web",
                "web",
                "websecure",
                "websecure",
                "web,websecure",
                "lan",
                "lan,websecure",
                "vpn",
            ];
            settings.push(format!("entrypoints={}", self.pick(&names)));
        }
        if self.one_in(4) {
            settings.push(
                self.pick(&["tls=true", "tls=true", "tls=false", "tls.options=modern@file"])
                    .to_owned(),
            );
        }
        if self.one_in(10) {
            let name = self.pick(&["noop@internal", "CASE-1", "CASE-2@swarm", "missing"]);
            settings.push(format!("service={}", name.replace("CASE", case)));
        }
        if self.one_in(2) {
            let names = [
                "CASE-a",
                "CASE-a",
                "CASE-b@swarm",
                "CASE-c",
                "CASE-A",
                "office@file",
                "both@file",
                "login@file",
                "login",
            ];
            let count = self.pick(&[1, 1, 2]);
            let list = Vec::from_iter((0..count).map(|_| self.pick(&names))).join(",");
            let key = if self.one_in(15) {
                "middleware"
            } else {
                self.pick(&["middlewares", "Middlewares"])
            };
            settings.push(format!("{key}={}", list.replace("CASE", case)));
        }
        settings
    }

    fn rule(&mut self, host: &str) -> String {
        let matchers = [
            "PathPrefix(`/admin`)",
            "PathPrefix(`/admin`)",
            "PathPrefix(`/admin/`)",
            "PathPrefix(`/admin/open`)",
            "PathPrefix(`/api`)",
            "Path(`/admin`)",
            "Path(`/`)",
            "(Path(`/api`) || PathPrefix(`/api/`))",
            "ClientIP(`127.0.0.2`)",
            "!ClientIP(`127.0.0.2/32`)",
        ];
        let unsupported = [
            "!PathPrefix(`/admin`)",
            "Method(`POST`)",
            "PathRegexp(`^/adm.*`)",
            "Header(`Token`,`yes`)",
            "pathPrefix(`/api`)",
        ];
        let mut parts = vec![match self.random.random_range(0..60) {
            0 => "Host(`*.any.test`)".to_owned(),
            1 | 2 => format!("HostRegexp(`^{host}$`)"),
            3 | 4 => format!("(Host(`other.test`) || host(`{}`))", host.to_uppercase()),
            _ => format!("Host(`{host}`)"),
        }];
        for _ in 0..self.pick(&[0, 0, 1, 1, 1, 2]) {
            let list = if self.one_in(10) { &unsupported[..] } else { &matchers };
            parts.push(self.pick(list).to_owned());
        }
        if parts.len() > 1 && self.one_in(60) {
            parts.remove(0);
        }
        parts.join(" && ")
    }

    fn middleware(&mut self) -> Vec<String> {
        let lines = self.pick(&[
            "basicauth.users=ANN",
            "basicAuth.users=ANN,BOB basicAuth.removeHeader=true",
            "basicauth.users=BOB",
            "basicauth.users=ANN,",
            "digestauth.users=ann:traefik:0123",
            "ipallowlist.sourcerange=127.0.0.2,10.0.0.0/8",
            "ipwhitelist.sourcerange=127.0.0.1/32",
            "ipallowlist.sourcerange=127.0.0.0/8 ipallowlist.ipstrategy.depth=1",
            "forwardauth.address=http://localhost:AUTH/check",
            "stripprefix.prefixes=/api,/admin",
            "redirectscheme.scheme=https",
            "redirectregex.regex=^https?://([^/]+)/admin(.*) redirectregex.replacement=https://$1/api${2}",
            "redirectregex.regex=^(.*)/api$ redirectregex.replacement=${1}/api/ redirectregex.permanent=true",
            "headers.framedeny=true",
            "headers.allowedhosts=other.test",
            "headers.customrequestheaders.Authorization=",
            "headers.customrequestheaders.Token=",
            "headers.customrequestheaders.Token=yes",
            "compress=true",
            "compress=true retry.attempts=2",
            "chain.middlewares=office@file",
        ]);
        let lines = lines
            .replace("ANN", ANN)
            .replace("BOB", BOB)
            .replace("AUTH", &self.auth_port.to_string());
        lines.split(' ').map(str::to_owned).collect()
    }
}
