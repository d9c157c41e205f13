//! The times that a test dictates.
//!
//! `EMULATED_TIMES` holds words `NAME=A:B:…`. A launch of that name takes `A` microseconds in the first
//! launch of a graph, `B` in the second, and the last time from then on. The first word that fits counts.
//! Graphs then only move the clock.
//!
//! | name | fits |
//! | --- | --- |
//! | `KERNEL/WIDTH` | the launches of that kernel in clusters of that width |
//! | `KERNEL/WIDTH/BLOCKS` | those of them that have so many blocks |
//! | `repeated` | a launch with the same parameter as the one before it, which would find its keys in the cache |
//! | `*` | all |

use crate::launch::Launch;
use crate::stream::Op;

/// How long the `nth` launch of a graph takes, in microseconds. None if no times are dictated.
pub(crate) fn of_graph(ops: &[Op], nth: usize) -> Option<f32> {
    let dictated = std::env::var("EMULATED_TIMES").ok()?;
    let mut sum = 0.0;
    let mut previous = None;
    for op in ops {
        let Op::Launch(launch) = op else { continue };
        let mut words = dictated.split_whitespace().filter_map(|word| word.split_once('='));
        if let Some((_, times)) = words.find(|(name, _)| fits(name, launch, previous)) {
            let time = times.split(':').take(nth + 1).last();
            sum += time.and_then(|time| time.parse::<f32>().ok()).unwrap_or(0.0);
        }
        previous = Some(launch);
    }
    Some(sum)
}

fn fits(name: &str, launch: &Launch, previous: Option<&Launch>) -> bool {
    match name {
        "*" => true,
        "repeated" => previous.is_some_and(|previous| previous.has_parameter_of(launch)),
        _ => name == launch.name() || name == format!("{}/{}", launch.name(), launch.blocks()),
    }
}
