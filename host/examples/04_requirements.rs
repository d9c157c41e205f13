//! Which items, in what order: the same six keys under every kind of requirement.
//!
//! ```text
//! cargo run --package cluster-topk --example 04_requirements
//! ```
//!
//! The three largest of 10 8 8 8 6 5 are the ten and two eights. *Which* two is the first question
//! (determinism and tie-break, named together or not at all); *in what order they are written* is the second
//! (output ordering). The `manual::requirements` page of the documentation has the whole story.

use cluster_topk::env::Cpu;
use cluster_topk::requirement::Requirements;
use cluster_topk::{Direction::Largest, prelude::*};

const KEYS: [i32; 6] = [10, 8, 8, 8, 6, 5];

fn main() -> Result<(), cluster_topk::Error> {
    let cpu = Env::cpu();

    // No requirement: the default contract, which is the strongest. Every engine writes the same items in the
    // same order.
    assert_eq!(show("nothing", &cpu)?, [0, 1, 2]);

    // Ties go to the larger index. Equal keys are still written by ascending index: stable order is the order
    // of the input.
    assert_eq!(
        show("(GpuToGpu, PreferLargerIndex)", &cpu.clone().require((GpuToGpu, PreferLargerIndex)))?,
        [0, 2, 3]
    );

    // Only the order is named: the set keeps its default.
    assert_eq!(as_set(show("Sorted", &cpu.clone().require(Sorted))?), [0, 1, 2]);

    // Tokens come in any order.
    let env = cpu.clone().require((Unsorted, PreferSmallerIndex, GpuToGpu));
    assert_eq!(as_set(show("(Unsorted, PreferSmallerIndex, GpuToGpu)", &env)?), [0, 1, 2]);

    // The same set in every run, the library's choice of ties: index 0 is sure, the other two are some of 1,
    // 2, 3.
    let env = cpu.clone().require((RunToRun, Unspecified, Unsorted));
    let first = as_set(show("(RunToRun, Unspecified, Unsorted)", &env)?);
    assert_eq!(first, as_set(largest_three(&env)?));
    assert_eq!(first[0], 0);

    // The least: any valid set, in any order.
    let env = cpu.clone().require((NotGuaranteed, Unspecified, Unsorted));
    assert_eq!(as_set(show("(NotGuaranteed, Unspecified, Unsorted)", &env)?)[0], 0);

    // An invalid combination does not compile, and the message says what to write instead:
    //
    //     cpu.require((RunToRun, PreferSmallerIndex))   a tie-break by index holds on every device: write
    // `GpuToGpu`     cpu.require(GpuToGpu)                         name a tie-break too, or neither

    // A plan answers the question without running anything.
    let mut indices = [0u32; 3];
    println!(
        "\n{}",
        select(Largest, &KEYS, 3).indices(&mut indices).plan(&cpu.require((GpuToGpu, PreferLargerIndex)))?
    );
    Ok(())
}

fn largest_three<R: Requirements>(env: &Env<Cpu, R>) -> Result<[u32; 3], cluster_topk::Error> {
    let mut indices = [0; 3];
    select(Largest, &KEYS, 3).indices(&mut indices).run(env)?;
    Ok(indices)
}

fn show<R: Requirements>(written: &str, env: &Env<Cpu, R>) -> Result<[u32; 3], cluster_topk::Error> {
    let indices = largest_three(env)?;
    let items = indices.map(|index| format!("{}@{index}", KEYS[index as usize]));
    println!("{written:42} {}", items.join(" "));
    Ok(indices)
}

fn as_set(mut indices: [u32; 3]) -> [u32; 3] {
    indices.sort_unstable();
    indices
}
