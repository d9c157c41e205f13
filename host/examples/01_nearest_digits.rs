//! Reads handwritten digits by their nearest neighbours: one batched top-k call over a real data set.
//!
//! ```text
//! cargo run --release --package cluster-topk --example 01_nearest_digits
//! ```
//!
//! Every sixth image of the set is taken out and asked about. Its squared distances to all the others are one
//! row of keys; the 7 smallest of each row are the nearest neighbours, and the majority of their labels is
//! the answer.
//!
//! Distances of small images are small integers, so two neighbours are often equally far away, also at the
//! seventh place. Under the default contract the one with the smaller index is kept and written first, on
//! every engine, every time: the accuracy printed at the end does not vary by a single image.

mod data;

use cluster_topk::{Direction::Smallest, prelude::*};
use data::squared_distance;
use std::error::Error;

const SIDE: usize = 8;
const NEIGHBOURS: usize = 7;

fn main() -> Result<(), Box<dyn Error>> {
    let (images, labels) = data::digits();
    let (queries, known): (Vec<usize>, Vec<usize>) = (0..images.len()).partition(|i| i % 6 == 0);

    // The keys: one row per query, one distance per known image.
    let distances: Vec<u16> = queries
        .iter()
        .flat_map(|&query| known.iter().map(move |&other| (query, other)))
        .map(|(query, other)| squared_distance(images[query], images[other]))
        .collect();

    // The GPU where this build and this machine have one, the CPU engine otherwise; the plan says which, and
    // why.
    let env = Env::best_available();
    let mut nearest = vec![0u16; queries.len() * NEIGHBOURS];
    let mut indices = vec![0u32; queries.len() * NEIGHBOURS];
    let rows = Segments::rows(&distances, queries.len(), known.len());
    let request = select(Smallest, rows, NEIGHBOURS).keys_and_indices(&mut nearest, &mut indices);
    println!("{}\n", request.plan(&env)?);
    request.run(&env)?;

    let answers: Vec<u8> = indices
        .chunks(NEIGHBOURS)
        .map(|indices| majority(indices.iter().map(|&index| labels[known[index as usize]])))
        .collect();
    let is_right = |q: &usize| answers[*q] == labels[queries[*q]];

    // Three that are classified correctly, and the first one that is not.
    let right = (0..queries.len()).filter(is_right).take(3);
    let wrong = (0..queries.len()).filter(|q| !is_right(q)).take(1);
    for q in right.chain(wrong) {
        let row = q * NEIGHBOURS..(q + 1) * NEIGHBOURS;
        let of_row: Vec<usize> = indices[row.clone()].iter().map(|&index| known[index as usize]).collect();
        println!("image {}, and the nearest: image {}", queries[q], of_row[0]);
        for (left, right) in images[queries[q]].chunks(SIDE).zip(images[of_row[0]].chunks(SIDE)) {
            println!("    {}    {}", shades(left), shades(right));
        }
        for (&index, distance) in of_row.iter().zip(&nearest[row]) {
            println!("    image {index:4} at squared distance {distance:4} shows a {}", labels[index]);
        }
        let verdict = if is_right(&q) { "correctly" } else { "wrongly" };
        println!("  read as {}, {verdict}: it is a {}\n", answers[q], labels[queries[q]]);
    }

    let right = (0..queries.len()).filter(is_right).count();
    let percent = 100.0 * right as f64 / queries.len() as f64;
    println!("{right} of {} digits classified correctly ({percent:.1} %)", queries.len());
    Ok(())
}

/// The most frequent digit; of equally frequent ones, that of the nearest neighbour.
fn majority(labels: impl Iterator<Item = u8>) -> u8 {
    let labels: Vec<u8> = labels.collect();
    let votes = |digit: u8| labels.iter().filter(|&&label| label == digit).count();
    let most = labels.iter().map(|&digit| votes(digit)).max().unwrap_or(0);
    labels.iter().copied().find(|&digit| votes(digit) == most).unwrap_or(0)
}

/// Pixels from 0 to 16 as characters, two a pixel so that it looks square.
fn shades(pixels: &[u8]) -> String {
    const SHADES: [&str; 6] = ["  ", "..", "::", "oo", "OO", "@@"];
    pixels.iter().map(|&ink| SHADES[usize::from(ink.min(16)) * (SHADES.len() - 1) / 16]).collect()
}
