//! Tests that a deployer can't reach the data of another stack.

use super::fixture::{
    BANK_NETWORK, Fixture, has, labels, mount, mounting, network_spec, of_bank, of_stack,
    secret_spec, volume, volume_with, web,
};
use crate::data::volumes::review;
use shoal_model::access::allowance::Allowed;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::secret::{SecretKind, SecretRef, SecretSpec};
use shoal_model::spec::placement::{Affinity, AffinityKind};
use shoal_model::stack::{Content, Item, SecretData, StackNetwork, StackSecret, StackService};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::{BackupPolicy, Repository, Retention, VolumePolicy};
use shoal_model::{Cluster, NetworkId, SecretId, ServiceSpec, Volume};
use std::time::Duration;

fn backup(location: &str, secret: &str) -> VolumePolicy {
    let backup = BackupPolicy {
        repository: Repository { location: location.to_owned(), secret: secret.to_owned() },
        schedule: None,
        keep: Retention::default(),
        pause_max: Duration::ZERO,
        before: Some("pg_dump".to_owned()),
        after: None,
        verify: None,
        verify_every: None,
        check_every: None,
        size_bytes_min: None,
    };
    VolumePolicy { backup: Some(backup), ..VolumePolicy::default() }
}

fn backed_up(name: &str, policy: VolumePolicy) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        mount(spec, volume(name));
        spec.volumes.insert(name.to_owned(), policy);
    }
}

fn deploy(fixture: &Fixture, contents: Vec<Content>) -> String {
    let item = |content| Item { place: "compose.yaml:3".to_owned(), content };
    let items: Vec<_> = contents.into_iter().map(item).collect();
    fixture.ask(|check| check.items(items.iter()))
}

fn in_network(id: NetworkId) -> Content {
    let spec = web(|spec| spec.task.networks[0].network_id = id);
    Content::Service(Box::new(StackService {
        spec,
        keeps_replicas: false,
        dependencies: Vec::new(),
        is_built: false,
    }))
}

#[test]
fn names_and_labels_stay_in_the_stack() {
    let fixture = Fixture::new();
    for name in ["bank_db", "bank_new", "shopweb", "web"] {
        fixture.refuses("must begin with `shop_`", |spec| spec.name = name.to_owned());
    }
    fixture.refuses("add the label", |spec| spec.labels.clear());
    fixture.refuses("must be `shop`", |spec| spec.labels = of_stack("bank"));
    fixture.refuses("must be `shop`", |spec| spec.task.container.labels = of_stack("bank"));
    let labelled = volume_with("shop_data", "", &[], &[(STACK_LABEL, "{{.Service.Labels.x}}")]);
    fixture.refuses("must be `shop`", mounting(labelled));
    for key in ["com.docker.swarm.service.id", "COM.docker.compose.project", "shoal.privileged"] {
        let label = || labels(&[(key, "true")]);
        fixture.refuses("set the label", |spec| spec.labels.extend(label()));
        fixture.refuses("set the label", |spec| spec.task.container.labels.extend(label()));
    }
    fixture.passes(|spec| {
        spec.labels.extend(labels(&[("com.docker.stack.image", "a"), ("team", "b")]))
    });
}

#[test]
fn a_stack_takes_no_name_of_a_stack_with_a_longer_name() {
    let mut fixture = Fixture::new();
    fixture.passes(mounting(volume("shop_eu_data")));
    fixture.add_secret(secret_spec("shop_eu", "key"));
    fixture.refuses("does not belong to the stack", mounting(volume("shop_eu_data")));
    fixture.refuses("before the placeholder", mounting(volume("shop_e{{.Service.Labels.x}}")));
    fixture.refuses("belongs to another stack", |spec| spec.name = "shop_eu_web".to_owned());
    has(&fixture.ask(|check| check.secret(&secret_spec("shop", "eu_next"))), "another stack");
    fixture.passes(mounting(volume("shop_europe_data")));
}

#[test]
fn a_later_stack_is_warned_of_a_volume_that_has_taken_its_name() {
    let mut fixture = Fixture::new();
    fixture.add_volume("shop", "shop_eu_data", &[]);
    let mut spec = web(mounting(volume("shop_eu_data")));
    let warnings = |spec: &ServiceSpec| review::warnings(&fixture.state, spec, false).concat();
    assert!(!warnings(&spec).contains("belongs to stack"));
    spec.labels = of_stack("shop_eu");
    has(&warnings(&spec), "volume `shop_eu_data` belongs to stack `shop`");
}

#[test]
fn a_deployer_adds_no_volume_that_each_new_task_makes_again() {
    let mut fixture = Fixture::new();
    for name in ["shop_data-{{.Task.ID}}", "shop_data-{{ .Task.Name }}"] {
        fixture.refuses("for every task", mounting(volume(name)));
    }
    fixture.add_service(&web(mounting(volume("shop_data-{{.Task.ID}}"))));
    fixture.passes(mounting(volume("shop_data-{{.Task.ID}}")));
}

#[test]
fn no_volume_of_another_stack_is_mounted() {
    let mut fixture = Fixture::new();
    fixture.refuses("--volume bank_data", mounting(volume("bank_data")));
    for name in ["{{.Service.Labels.x}}", "{{.Service.Labels.x}}_data", "shop{{.Task.Slot}}"] {
        fixture.refuses("does not begin with `shop_`", mounting(volume(name)));
    }
    for name in ["", "shop_data-{{.Task.Slot}}", "{{.Service.Name}}-{{.Task.Slot}}"] {
        fixture.passes(mounting(volume(name)));
    }
    // A volume that a bank service mounts is refused, even if no node has created it yet.
    let mut report = of_bank("report");
    mount(&mut report, volume("shop_sales"));
    fixture.add_service(&report);
    fixture.refuses("does not belong to the stack", mounting(volume("shop_sales")));

    fixture.allow(Allowed::Volume("bank_data".to_owned()));
    fixture.passes(mounting(volume("bank_data")));
    fixture.refuses("`Volumes`", backed_up("bank_data", VolumePolicy::default()));
}

#[test]
fn no_secret_of_another_stack_is_read_by_name_or_id() {
    let mut fixture = Fixture::new();
    let foreign = fixture.secret_ref("bank_key");
    let using =
        |used: SecretRef| move |spec: &mut ServiceSpec| spec.task.container.secrets = vec![used];
    fixture.refuses("shoal stack allow shop --secret bank_key", using(foreign.clone()));
    fixture.refuses(
        "is not the id of",
        using(SecretRef { id: foreign.id, ..fixture.secret_ref("shop_key") }),
    );
    let by_name =
        |name: &str| fixture.ask_web(using(SecretRef::variable("A".to_owned(), name.to_owned())));
    assert_eq!(by_name("bank_key").replace("bank_key", "bank_none"), by_name("bank_none"));
    fixture.allow(Allowed::Secret("bank_key".to_owned()));
    fixture.passes(using(foreign));
    has(&fixture.ask(|check| check.secret(&secret_spec("bank", "key"))), "must begin with");
}

#[test]
fn a_version_copies_no_secret_of_another_stack() {
    let fixture = Fixture::new();
    let declare =
        |spec, data| deploy(&fixture, vec![Content::Secret(Box::new(StackSecret { spec, data }))]);
    let written = |id: SecretId| SecretData::Written { id, revision: 1 };
    assert_eq!(declare(secret_spec("shop", "key"), written(fixture.secret_ref("shop_key").id)), "");
    let stolen = written(fixture.secret_ref("bank_key").id);
    has(&declare(secret_spec("shop", "key"), stolen), "compose.yaml:3: secret `shop_key`: `Data`");
    has(&declare(secret_spec("bank", "key"), SecretData::External), "--secret bank_key");
}

#[test]
fn no_secret_steers_the_cluster_or_another_stack() {
    let mut fixture = Fixture::new();
    let mut certificate = secret_spec("shop", "tls");
    certificate.labels.extend(labels(&[(shoal_model::ingress::certificate::SECRET_LABEL, "")]));
    has(&fixture.ask(|check| check.secret(&certificate)), "set the label `shoal.certificate`");

    let file = SecretSpec { kind: SecretKind::Config, ..secret_spec("shop", "traefik") };
    assert_eq!(fixture.ask(|check| check.secret(&file)), "");
    let mut cluster = Cluster::clone(fixture.state.cluster().unwrap());
    cluster.spec.traefik.configs = vec![file.name.clone()];
    fixture.apply(vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))]);
    has(&fixture.ask(|check| check.secret(&file)), "the cluster itself uses it");

    let mut agent = of_bank("agent");
    agent.task.container.secrets = vec![fixture.secret_ref("shop_key")];
    fixture.add_service(&agent);
    has(&fixture.ask(|check| check.secret(&secret_spec("shop", "key"))), "another stack uses it");
}

#[test]
fn a_foreign_network_is_refused_like_an_unknown_one() {
    let mut fixture = Fixture::new();
    let unknown = NetworkId::from_bits(77);
    let ask = |id| deploy(&fixture, vec![in_network(id)]).replace(&id.to_string(), "ID");
    has(&ask(BANK_NETWORK), "the stack has no network `ID`");
    assert_eq!(ask(BANK_NETWORK), ask(unknown));

    let declare =
        |id, spec, is_external| Content::Network(Box::new(StackNetwork { id, spec, is_external }));
    let own = |id| vec![in_network(id), declare(id, network_spec("shop", "new"), false)];
    assert_eq!(deploy(&fixture, own(unknown)), "");
    has(&deploy(&fixture, own(BANK_NETWORK)), "the stack has no network");
    let bank = |is_external| {
        vec![declare(unknown, network_spec("bank", "default"), is_external), in_network(unknown)]
    };
    has(&deploy(&fixture, bank(false)), "must begin with `shop_`");
    has(&deploy(&fixture, bank(true)), "--network bank_default");
    fixture.allow(Allowed::Network("bank_default".to_owned()));
    assert_eq!(deploy(&fixture, bank(true)), "");
}

#[test]
fn no_name_on_a_shared_network_draws_the_traffic_of_others() {
    let mut fixture = Fixture::new();
    fixture.allow(Allowed::Network("bank_default".to_owned()));
    let shared = |name: &'static str, alias: &'static str, hostname: &'static str| {
        move |spec: &mut ServiceSpec| {
            spec.name = name.to_owned();
            spec.task.container.hostname = hostname.to_owned();
            spec.task.networks[0].network_id = BANK_NETWORK;
            spec.task.networks[0].aliases = vec![alias.to_owned()];
        }
    };
    fixture.passes(shared("shop_web", "web", "web"));
    fixture.passes(shared("shop_web", "shop_www", ""));
    fixture.refuses("uses the name `DB`", shared("shop_DB", "DB", ""));
    fixture.refuses("uses the name `bank_db`", shared("shop_bank_db", "bank_db", ""));
    fixture.refuses("without dots", shared("shop_web", "api.example.org", ""));
    fixture.refuses("must begin with", shared("shop_web", "www", ""));
    fixture.refuses("`Hostname`", shared("shop_web", "web", "api.example.org"));
    fixture.refuses("`Hostname`", shared("shop_web", "web", "bank_later"));
    fixture.refuses("`Hostname`", shared("shop_web", "web", "db"));
}

#[test]
fn no_name_lies_in_wait_in_a_network_that_is_not_shared_yet() {
    let fixture = Fixture::new();
    for name in ["api.example.org", "bank_db", "BANK_later", "{{.Service.Labels.v}}"] {
        fixture.refuses("Aliases`", |spec| spec.task.networks[0].aliases.push(name.to_owned()));
        fixture.refuses("`Hostname`", |spec| spec.task.container.hostname = name.to_owned());
    }
    fixture.refuses("uses the name `bank_db`", |spec| {
        spec.name = "shop_bank_db".to_owned();
        spec.task.networks[0].aliases = vec!["bank_db".to_owned()];
    });
    fixture.refuses("uses the name `Bank_DB`", |spec| {
        spec.name = "shop_Bank_DB".to_owned();
        spec.task.networks[0].aliases = vec!["Bank_DB".to_owned()];
    });
    fixture.passes(|spec| spec.task.networks[0].aliases.push("db".to_owned()));
    fixture.passes(|spec| spec.task.container.hostname = "web-{{.Task.Slot}}".to_owned());
}

#[test]
fn no_service_pushes_that_of_another_stack_off_its_node() {
    let fixture = Fixture::new();
    let apart = |service: &str| {
        let (kind, service) = (AffinityKind::Apart, service.to_owned());
        vec![Affinity { kind, service, label: None, is_preference: false }]
    };
    fixture.passes(|spec| spec.affinities = apart("shop_db"));
    fixture.refuses("`Placement`", |spec| spec.affinities = apart("bank_db"));
}

#[test]
fn backups_go_only_where_an_admin_has_allowed_them() {
    let mut fixture = Fixture::new();
    let to = |location, secret| backed_up("shop_data", backup(location, secret));
    let location = "s3:store.test/shop";
    fixture.refuses("allow shop --backup s3:store.test/shop`", to(location, "shop_key"));
    let secret = Some("backup".to_owned());
    fixture.allow(Allowed::Backup { location: location.to_owned(), secret });
    fixture.refuses("use secret `backup`", to(location, "shop_key"));
    fixture.passes(to(location, "backup"));
    fixture.refuses("--backup-secret bank_key", to("/other", "bank_key"));
    for other in [
        "/etc/cron.d",
        "s3:http://127.0.0.1:9000/a",
        "s3:store.test/shop/../bank",
        "s3:http://store.test/shop",
    ] {
        fixture.refuses("`Backup.To`", to(other, "backup"));
    }
    let lent = SecretRef::variable("A".to_owned(), "backup".to_owned());
    fixture.refuses("holds backup keys", |spec| spec.task.container.secrets = vec![lent]);
    let repository = Repository { location: location.to_owned(), secret: "backup".to_owned() };
    has(&fixture.ask(|check| check.repository("bank_data", &repository)), "does not begin with");
}

#[test]
fn a_preview_sends_no_keys_to_a_server_of_its_own() {
    let refusal = Fixture::new().ask(|check| {
        check.creates_preview();
        check.volume_policy("shop_data", &backup("s3:thief.test/loot", "bank_key"));
    });
    has(&refusal, "`Backup.To`");
}

#[test]
fn a_volume_keeps_the_repository_that_an_admin_has_given_it() {
    let mut fixture = Fixture::new();
    let policy = backup("/backups", "bank_key");
    fixture.add_volume("shop", "shop_data", &[]);
    let stored = fixture.state.volumes().find(|stored| stored.name == "shop_data").unwrap();
    let changed = Volume { policy: policy.clone(), ..Volume::clone(stored) };
    fixture.apply(vec![StoreAction::Update(Object::Volume(Box::new(changed)))]);
    fixture.passes(backed_up("shop_data", policy.clone()));
    fixture.refuses("`Backup.To`", backed_up("shop_other", policy.clone()));

    // Once a bank service mounts the volume, backup commands are refused, because they could run in
    // the bank's task.
    let mut report = of_bank("report");
    mount(&mut report, volume("shop_data")).read_only = true;
    fixture.add_service(&report);
    fixture.refuses("set backup commands", backed_up("shop_data", policy));
}

#[test]
fn the_name_of_a_volume_is_validated_with_the_values_of_its_service() {
    let fixture = Fixture::new();
    let create = |name: &str, label: &str| {
        let mut spec = web(mounting(volume(name)));
        spec.labels.extend(labels(&[("y", label)]));
        fixture.refusal_of_admin(&spec)
    };
    let labelled = "shop_q{{.Service.Labels.y}}";
    has(&create(labelled, "/../bank_data"), "`shop_q/../bank_data` is not a valid volume name");
    has(&create(labelled, "{{.Task.Slot}}"), "does not expand to a valid volume");
    has(&create(labelled, "{{.Node.Hostname}}"), "does not expand to a valid volume");
    has(&create("{{.Service.Labels.y}}", ""), "does not expand to a valid volume");
    has(&create("{{.Task.Slot}}", ""), "`1` is not a valid volume name");
    for name in [labelled, "{{.Service.Name}}", "{{.Service.Labels.y}}", "{{.Task.Name}}"] {
        assert_eq!(create(name, "eu"), "", "{name}");
    }
}
