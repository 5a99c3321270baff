//! Stories for rooms that span several nodes, including node shutdown, failure and recovery.
//!
//! Most start with Alice, Bob and Carol on nodes 1, 2 and 3. Alice created the room, so node 1 owns it.

mod bursts;
mod counts;
mod durable;
mod floods;
mod former_owner;
mod loss;
mod members;
mod moves;
mod order;
mod private_messages;
mod rejoin;
pub(crate) mod support;
