//! The best groups of each token.

use super::selector::Selector;
use super::tile::Tile;
use crate::error::Error;
use crate::key::Direction;
use crate::requirement::{Contract, OutputOrdering, TieBreak};
use crate::segments::Segments;
use cluster_topk_abi::params::{RouterConfig, RouterShape};

/// The key of an expert whose group is left out: a NaN that comes behind −∞.
const LEFT_OUT: f32 = -f32::NAN;

/// Of equal groups the later are left out.
const LATER_FIRST: Contract = Contract {
    tie_break: TieBreak::PreferLargerIndex,
    ordering: OutputOrdering::Unsorted,
    ..Contract::DEFAULT
};

/// The memory to select groups.
#[derive(Default)]
pub(super) struct Groups {
    /// The keys of the best experts of each group.
    best: Vec<f32>,
    sums: Vec<f32>,
    left_out: Vec<u32>,
}

impl Groups {
    /// Gives the key [`LEFT_OUT`] to the experts of all but the best groups.
    pub(super) fn keep_best(
        &mut self,
        selector: Selector,
        shape: RouterShape,
        rule: RouterConfig,
        keys: &mut Tile,
    ) -> Result<(), Error> {
        let (tokens, groups, size) = (keys.rows().count, shape.groups as usize, shape.group_size() as usize);
        let others = groups - shape.selected_groups as usize;
        if others == 0 {
            return Ok(());
        }
        let counted = if size == 1 || rule.scores_groups_by_max { 1 } else { 2 };
        self.best.resize(tokens * groups * counted, 0.0);
        let members = Segments::rows(keys.rows().all(), tokens * groups, size);
        selector.largest_keys(members, counted, &mut self.best)?;
        let scores = if counted == 1 {
            &self.best
        } else {
            self.sums.clear();
            self.sums.extend(
                self.best.as_chunks().0.iter().map(|&[first, second]| RouterShape::add_scores(first, second)),
            );
            &self.sums
        };
        self.left_out.resize(tokens * others, 0);
        let scores = Segments::rows(scores, tokens, groups);
        selector.indices(Direction::Smallest, scores, others, LATER_FIRST, &mut self.left_out)?;
        for (keys, left_out) in keys.each_mut().zip(self.left_out.chunks_exact(others)) {
            left_out.iter().for_each(|&group| keys[group as usize * size..][..size].fill(LEFT_OUT));
        }
        Ok(())
    }
}
