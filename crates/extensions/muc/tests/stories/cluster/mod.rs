//! Stories of rooms whose people are on several nodes, and of nodes that stop, die and come back. Every story begins
//! with Alice, Bob and Carol on the nodes 1, 2 and 3. Alice has created the room, so her node owns it.

mod bursts;
mod counts;
mod floods;
mod lasting;
mod loss;
mod members;
mod moves;
mod order;
mod private_messages;
mod support;
