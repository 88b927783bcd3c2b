//! No region is special: any of them may be lost, added or removed while clients use names, locks, keys and invoices.
//!
//! `fleet` has the processes, `client` sends requests and notes each failure, and `load` checks the answers.

mod backups;
mod client;
mod fleet;
mod growth;
mod in_turn;
mod load;
mod many_logins;
mod partial;
mod removal;
mod sentences;
mod upgrade;
