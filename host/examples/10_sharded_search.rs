//! Vector search over an index in shards: each thread has a part of the images, and all get the nearest
//! neighbours among all of them.
//!
//! ```text
//! cargo run --release --package cluster-topk --example 10_sharded_search -- --ranks 3
//! ```
//!
//! The threads stand for the machines or GPUs of a large index. No thread sees the images of another one;
//! they exchange the distances and numbers of their best candidates. The answer does not depend on how many
//! shards there are, not even where images are equally far away.

mod data;

use cluster_topk::sharded::{Communicator, Place, Sharded, Threads};
use cluster_topk::{Direction::Smallest, prelude::*};
use lexopt::prelude::*;
use std::error::Error;

const NEIGHBOURS: usize = 7;

const USAGE: &str =
    "--ranks N: the number of shards, from 1 to 256, each on a thread of its own (default: 4)";

fn main() -> Result<(), Box<dyn Error>> {
    let (mut arguments, mut ranks) = (lexopt::Parser::from_env(), 4);
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("ranks") => ranks = arguments.value()?.parse()?,
            Short('h') | Long("help") => {
                println!("{USAGE}");
                return Ok(());
            }
            _ => return Err(argument.unexpected().into()),
        }
    }
    if !(1..=256).contains(&ranks) {
        return Err(USAGE.into());
    }
    let (images, labels) = data::digits();
    // Every sixth image is a query; the index holds the others.
    let (queries, index): (Vec<usize>, Vec<usize>) = (0..images.len()).partition(|i| i % 6 == 0);

    let search = |rank: Threads| -> Result<Vec<u32>, cluster_topk::Error> {
        let Place { rank: number, ranks } = rank.place();
        let shard = &index[index.len() * number / ranks..index.len() * (number + 1) / ranks];
        let pairs = queries.iter().flat_map(|&query| shard.iter().map(move |&other| (query, other)));
        let distances: Vec<u16> =
            pairs.map(|(query, other)| data::squared_distance(images[query], images[other])).collect();

        let env = Env::cpu();
        let mut nearest = vec![0u32; queries.len() * NEIGHBOURS];
        let rows = Segments::rows(&distances, queries.len(), shard.len());
        let request = select(Smallest, rows, NEIGHBOURS).indices(&mut nearest);
        let sharded = Sharded::agree(rank, &request, &env)?;
        sharded.run(request, &env)?;
        Ok(nearest)
    };
    let answers: Vec<Vec<u32>> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            Threads::group(ranks).into_iter().map(|rank| scope.spawn(|| search(rank))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no rank panics")).collect::<Result<_, _>>()
    })?;
    assert!(answers.iter().all(|answer| *answer == answers[0]), "every rank has the same answer");

    println!("{} images in {ranks} shards", index.len());
    let neighbours = answers[0].chunks(NEIGHBOURS).map(|indices| indices.iter().map(|&i| index[i as usize]));
    let mut right = 0;
    for (i, (&query, neighbours)) in queries.iter().zip(neighbours).enumerate() {
        let neighbours: Vec<usize> = neighbours.collect();
        let votes = |digit: u8| neighbours.iter().filter(|&&image| labels[image] == digit).count();
        right += usize::from((0..10).max_by_key(|&digit| votes(digit)) == Some(labels[query]));
        if i < 3 {
            println!("image {query} shows a {}; the nearest images: {neighbours:?}", labels[query]);
        }
    }
    println!("{right} of {} digits classified correctly", queries.len());
    Ok(())
}
