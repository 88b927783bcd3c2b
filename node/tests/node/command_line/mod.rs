//! The command line, used as people and scripts use it: each test runs `pspd` as a process in a home folder of its own.

#[cfg(test)]
mod local;
#[cfg(test)]
mod master_key;
#[cfg(test)]
mod outages;
#[cfg(test)]
mod sessions;
#[cfg(test)]
mod tenants;
#[cfg(test)]
mod user;
