//! The command line, used as people and scripts use it: each test runs `pspd` as a process in a home folder of its own.

mod endpoints;
mod folders;
mod local;
mod master_key;
mod outages;
mod proxies;
mod sessions;
mod sharing;
mod tenants;
mod user;
