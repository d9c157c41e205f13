//! The calls whose launches `gpu-bench --fit` times on fixed shapes.

use super::{Case, fixed_shapes};
use crate::contract::{Contract, Order, Outputs, Pair};
use crate::lengths::Lengths;
use crate::options::{Extra, Options};
use crate::sets::Set;
use crate::shape::{Dtype, Shape};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;

/// The calls of one part of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum FixedCalls {
    /// Full rows without options.
    Plain,
    /// Those with lengths on the device, with options or with sorted output.
    Options,
}

/// One of them, without its shape.
#[derive(Clone, Copy, Debug)]
pub struct FixedCall {
    /// What it promises.
    pub contract: Contract,
    /// What it writes.
    pub outputs: Outputs,
    /// Its options.
    pub options: Options,
    /// How long its rows are.
    pub lengths: Lengths,
}

impl FixedCall {
    /// Its case on a shape, without timings.
    #[must_use]
    pub fn case(self, shape: Shape) -> Case {
        Case::of_call(shape, self.contract, self.options, self.lengths)
    }
}

impl FixedCalls {
    /// The shapes on which the cost model has such calls. They are shuffled, so that a run which is cut short
    /// has timed a fair sample.
    #[must_use]
    pub fn shapes(self, seed: u64) -> Vec<Shape> {
        let known = [Set::Indexer, Set::Variants].map(Set::shapes).concat();
        let mut shapes = fixed_shapes();
        let few = Vec::from_iter(shapes.iter().copied().filter(|shape| known.contains(shape)));
        match self {
            Self::Options => shapes = few,
            Self::Plain => {
                for wide in few.iter().map(|&shape| Shape { dtype: Dtype::F64, ..shape }) {
                    shapes.extend(Some(wide).filter(|wide| !shapes.contains(wide)));
                }
            }
        }
        shapes.shuffle(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
        shapes
    }

    /// The calls that each shape gets. Those with the same lengths are neighbours, since they share buffers.
    #[must_use]
    pub fn of_each_shape(self) -> Vec<FixedCall> {
        let plain = FixedCall {
            contract: Contract { pair: Pair::Nondet, order: Order::Unsorted },
            outputs: Outputs::Pairs,
            options: Options::NONE,
            lengths: Lengths::Full,
        };
        let paged = Options::NONE.with(Extra::Pages).with(Extra::Fill);
        let ragged = |lengths, options| FixedCall { lengths, options, outputs: Outputs::Index, ..plain };
        let with = |extra| FixedCall { options: Options::NONE.with(extra), ..plain };
        match self {
            Self::Plain => vec![plain],
            Self::Options => vec![
                ragged(Lengths::FullOnDevice, paged),
                ragged(Lengths::FullOnDevice, Options::NONE),
                ragged(Lengths::Mixed, paged),
                // The planner tells these apart: any option, one that leaves keys out, and the order by
                // index.
                with(Extra::Kth),
                with(Extra::Mask),
                with(Extra::ByIndex),
                FixedCall { contract: Contract { order: Order::Sorted, ..plain.contract }, ..plain },
            ],
        }
    }
}
