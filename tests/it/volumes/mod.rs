//! Volumes keep their data: moves, standby copies, backups and restores.

mod backup_making;
mod backups;
mod clock;
mod from_docker;
mod groups;
mod host_paths;
mod power_cuts;
mod restores;
mod shared_storage;
mod slots;
mod specs;
mod standbys;
mod storage;
