//! Tests documents through the crate's public interface: bodies, stored bytes and answers.

#[cfg(test)]
mod answers;
#[cfg(test)]
mod api;
#[cfg(test)]
mod corpus;
#[cfg(test)]
mod forms;
#[cfg(test)]
mod forms_in_doubt;
#[cfg(test)]
mod forms_of_stores;
#[cfg(test)]
mod forms_of_tools;
#[cfg(test)]
mod growth;
#[cfg(test)]
mod large;
#[cfg(test)]
mod loads;
#[cfg(test)]
mod merges;
#[cfg(test)]
mod node;
#[cfg(test)]
mod playwright;
#[cfg(test)]
mod random;
#[cfg(test)]
mod state;
