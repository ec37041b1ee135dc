//! The headings under which `--help` groups the flags of long commands.
//!
//! Each flag names its own heading, because clap's `next_help_heading` would also apply to the
//! fields that follow a flattened struct. Flags without a heading are listed under "Options".

pub(super) const AUTOSCALING: &str = "Autoscaling";
pub(super) const BACKUP_COMMANDS: &str = "Backup hooks";
pub(super) const CACHE: &str = "Cache";
pub(super) const CHECKS: &str = "Checks and restore tests";
pub(super) const CONTAINER: &str = "Container";
pub(super) const DATA: &str = "Existing data";
pub(super) const DNS_PROVIDER: &str = "DNS provider";
pub(super) const ENVIRONMENT: &str = "Environment, secrets and configs";
pub(super) const FILES: &str = "Compose files";
pub(super) const HEALTH: &str = "Health checks";
pub(super) const IMAGES: &str = "Images";
pub(super) const INGRESS: &str = "Ingress";
pub(super) const INPUTS: &str = "Build inputs";
pub(super) const JOBS: &str = "Jobs";
pub(super) const LABELS: &str = "Labels";
pub(super) const LOGGING: &str = "Logging";
pub(super) const NAMESPACES: &str = "Namespaces and runtime";
pub(super) const NETWORK: &str = "Networking";
pub(super) const OUTPUT: &str = "Output";
pub(super) const PLACEMENT: &str = "Placement";
pub(super) const RAFT: &str = "Raft and cluster state";
pub(super) const RELEASE: &str = "Release";
pub(super) const RESOURCES: &str = "Resources";
pub(super) const RESTARTS: &str = "Restarts and node failures";
pub(super) const RETENTION: &str = "Retention";
pub(super) const RUN_STEPS: &str = "RUN steps";
pub(super) const SECURITY: &str = "Security";
pub(super) const STANDBY: &str = "Standby copies and failover";
pub(super) const STORAGE: &str = "Storage";
pub(super) const TRAEFIK: &str = "Traefik labels";
pub(super) const UPDATES: &str = "Updates and rollbacks";
pub(super) const VARIABLES: &str = "Environment and labels";
