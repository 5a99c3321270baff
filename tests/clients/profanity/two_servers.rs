//! A room that spans a two-node cluster. Romeo uses profanity and Juliet uses slixmpp (`slixmpp/room.py`).

use std::thread;

use anyhow::{Result, anyhow};
use testkit::databases::{self, Kind};

use super::{Profanity, room, step};
use crate::slixmpp;
use crate::test_server::{ROMEO_PASSWORD, TestServer, TlsMode};

#[tokio::test]
async fn room_survives_loss_of_one_node() -> Result<()> {
    let database = databases::fresh(Kind::Postgres).await?;
    let [first, second] = TestServer::start_cluster(TlsMode::StartTls, database.url())?;
    // Start both of Romeo's clients up front so that Juliet's script is not kept waiting.
    let mut on_first = Profanity::start(&first, "romeo")?;
    let mut on_second = Profanity::start(&second, "romeo")?;
    on_first.log_in(ROMEO_PASSWORD)?;
    room::create(&mut on_first)?;
    on_first.type_line("It is the east.")?;
    on_first.expect_reply(&["It is the east."])?;
    thread::scope(|scope| {
        let script = scope.spawn(|| second.run_script(slixmpp::script("room.py")?));
        let romeo = step("chat in a room across two nodes", || talk(&mut on_first))
            .and_then(|()| {
                // Dropping the handle kills the node.
                drop(first);
                step("rejoin on the surviving node", || rejoin(&mut on_second))
            })
            .map_err(|error| second.attach_log(error));
        let juliet = script.join().map_err(|_| anyhow!("script thread panicked"))?;
        // A failure on one side makes the other time out, so report both errors.
        if let Err(error) = &juliet {
            println!("{error:#}");
        }
        romeo.and(juliet)
    })
}

fn talk(romeo: &mut Profanity) -> Result<()> {
    romeo.expect("juliet: What is in a name?")?;
    romeo.type_line("/who")?;
    romeo.expect("2 occupants: juliet, romeo")
}

fn rejoin(romeo: &mut Profanity) -> Result<()> {
    romeo.log_in(ROMEO_PASSWORD)?;
    // Juliet sends this message once she has seen Romeo leave.
    romeo.expect("<< chat message: juliet@localhost")?;
    romeo.type_line(&format!("/join {}", room::ROOM))?;
    romeo.expect("juliet: Wherefore art thou?")?;
    romeo.type_line("I take thee at thy word.")?;
    romeo.expect_reply(&["I take thee at thy word."])
}
