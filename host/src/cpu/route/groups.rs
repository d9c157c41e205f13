//! The best groups of each token.

use super::selector::RouterSelector;
use super::tile::RouterTile;
use crate::error::Error;
use crate::key::Direction;
use crate::requirement::{Contract, OutputOrdering, TieBreak};
use crate::segments::Segments;
use cluster_topk_abi::params::{RouterConfig, RouterShape};

/// The key of an expert whose group is left out: a NaN that comes behind −∞.
const EXCLUDED_KEY: f32 = -f32::NAN;

/// Of equal groups the later are left out.
const EXCLUSION_CONTRACT: Contract = Contract {
    tie_break: TieBreak::PreferLargerIndex,
    ordering: OutputOrdering::Unsorted,
    ..Contract::DEFAULT
};

/// The memory to select groups.
#[derive(Default)]
pub(super) struct RouterGroupScratch {
    /// The keys of the best experts of each group.
    best_keys: Vec<f32>,
    group_scores: Vec<f32>,
    excluded_groups: Vec<u32>,
}

impl RouterGroupScratch {
    /// Gives the key [`EXCLUDED_KEY`] to the experts of all but the best groups.
    pub(super) fn keep_best_groups(
        &mut self,
        selector: RouterSelector,
        shape: RouterShape,
        rule: RouterConfig,
        keys: &mut RouterTile,
    ) -> Result<(), Error> {
        let (tokens, groups, size) =
            (keys.view().row_count, shape.groups as usize, shape.group_size() as usize);
        let others = groups - shape.selected_groups as usize;
        if others == 0 {
            return Ok(());
        }
        let counted = if size == 1 || rule.scores_groups_by_max { 1 } else { 2 };
        self.best_keys.resize(tokens * groups * counted, 0.0);
        let members = Segments::rows(keys.view().as_slice(), tokens * groups, size);
        selector.select_largest_keys(members, counted, &mut self.best_keys)?;
        let scores = if counted == 1 {
            &self.best_keys
        } else {
            self.group_scores.clear();
            self.group_scores.extend(
                self.best_keys
                    .as_chunks()
                    .0
                    .iter()
                    .map(|&[first, second]| RouterShape::add_scores(first, second)),
            );
            &self.group_scores
        };
        self.excluded_groups.resize(tokens * others, 0);
        let scores = Segments::rows(scores, tokens, groups);
        selector.select_indices(
            Direction::Smallest,
            scores,
            others,
            EXCLUSION_CONTRACT,
            &mut self.excluded_groups,
        )?;
        for (keys, left_out) in keys.iter_rows_mut().zip(self.excluded_groups.chunks_exact(others)) {
            left_out.iter().for_each(|&group| keys[group as usize * size..][..size].fill(EXCLUDED_KEY));
        }
        Ok(())
    }
}
