//! Stories of people in chat rooms, on one server and without sockets. Their sections are those of XEP-0045.

mod accounts;
mod administrators;
mod archive;
mod avatars;
mod discovery;
mod entering;
mod failures;
mod groups;
mod hats;
mod hostile;
mod invitations;
mod leaving;
mod messages;
mod moderators;
mod nicknames;
mod other_servers;
mod owners;
mod private_messages;
mod queries;
mod registration;
mod retraction;
mod server_administrators;
mod strangers;
mod subject;
mod support;
