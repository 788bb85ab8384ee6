//! Durability and revocation guarantees under crashes, partitions and load.

mod access;
mod clean_stop;
mod crash;
mod deleted_files;
mod distant_witness;
mod exactly_once;
mod health;
mod jobs;
mod pkcs11_module;
mod recovery;
mod revocation;
mod rollback;
mod root_key;
mod saturation;
mod slow_disks;
mod slow_false_alarms;
mod slow_secret_rotation;
mod stalled_disk;
mod stream_storm;
mod unconfirmed_switch;
mod upgrade;
mod waits;
mod zone_durability;
