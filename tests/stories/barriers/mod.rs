//! Message shape × content barrier, for local and remote senders.

#![expect(clippy::unwrap_used, reason = "a failed step ends the test")]

/// Lists the variants of an enum. Omitting one fails to compile.
macro_rules! variants {
    ($name:ident: $($variant:ident),+) => {{
        let _exhaustive = |value: $name| match value {
            $($name::$variant)|+ => (),
        };
        [$($name::$variant),+]
    }};
}

mod last_items;
mod legitimate;
mod shapes;
mod world;

use router::ContentBarrier;
use shapes::{Indirect, Payload, Shape};
use world::World;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    Local,
    Remote,
}

/// Declares the columns of each [`ContentBarrier`], with one test per column. A barrier without one fails to compile.
macro_rules! barriers {
    ($($($product:ident)|+ { $($variant:ident => $test:ident,)+ })+) => {
        const _: fn(ContentBarrier) = |barrier| match barrier {
            $($(ContentBarrier::$product)|+)|+ => (),
        };

        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        enum Barrier {
            $($($variant,)+)+
        }

        $($(
            #[tokio::test]
            async fn $test() {
                Box::pin(check_column(Barrier::$variant)).await;
            }
        )+)+
    };
}

barriers! {
    Policy {
        PairRule => no_shape_evades_a_rule_between_two_people,
        WordRule => no_shape_evades_a_word_rule,
        LinkRule => no_shape_evades_a_link_rule,
        MaskRule => no_shape_evades_masking,
        PairHook => no_shape_evades_a_hook_between_two_people,
    }
    StrangerRate | YoungQuota {
        SpamLimit => no_shape_evades_the_spam_limit,
    }
    StrangerPolicy {
        StrangerRefusal => no_shape_evades_stranger_refusal,
    }
    Compliance {
        Compliance => no_shape_evades_the_compliance_archive,
    }
}

/// What became of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Stopped,
    Delivered,
    DeliveredAndRecorded,
}

async fn check_column(barrier: Barrier) {
    let mut wrong = Vec::new();
    for origin in variants!(Origin: Local, Remote) {
        let mut world = World::open(origin).await;
        for barrier in [None, Some(barrier)] {
            if let Some(barrier) = barrier {
                world.raise(barrier).await;
            }
            for shape in Shape::all() {
                let expected = expected(shape, origin, barrier);
                let found = world.attempt(shape).await;
                if found != expected {
                    wrong.push(format!(
                        "{origin:?} {shape:?}, barrier {barrier:?}: {found:?}, not {expected:?}"
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The expected cell. Without a barrier, it is the control.
fn expected(shape: Shape, origin: Origin, barrier: Option<Barrier>) -> Outcome {
    // These forgeries are stripped whatever the configuration.
    if let (Shape::Direct(_, Payload::Carbon), _) | (Shape::Direct(_, Payload::MamResult), Origin::Local) =
        (shape, origin)
    {
        return Outcome::Stopped;
    }
    let is_published = match shape {
        Shape::Direct(..)
        | Shape::Indirect(
            Indirect::ErrorText
            | Indirect::SubscriptionStatus
            | Indirect::WithdrawalStatus
            | Indirect::RoomPrivateMessage
            | Indirect::RoomInvitation
            | Indirect::RoomDecline,
        ) => false,
        Shape::Indirect(Indirect::PubsubItem | Indirect::PubsubLastItem) => true,
    };
    match barrier {
        None => Outcome::Delivered,
        // The node's local owner chose the recipients, and PubSub has its own rate limit for remote publishers.
        Some(Barrier::SpamLimit) if is_published && origin == Origin::Remote => Outcome::Delivered,
        Some(Barrier::Compliance) => Outcome::DeliveredAndRecorded,
        Some(
            Barrier::PairRule
            | Barrier::WordRule
            | Barrier::LinkRule
            | Barrier::MaskRule
            | Barrier::PairHook
            | Barrier::SpamLimit
            | Barrier::StrangerRefusal,
        ) => Outcome::Stopped,
    }
}
