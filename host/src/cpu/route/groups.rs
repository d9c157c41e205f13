//! Finds each token's best groups of experts, and excludes the experts of the other groups. An expert's *key*
//! is the value by which it is selected: its score or logit, plus its bias.

use super::selector::RouterSelector;
use super::tile::RouterTile;
use crate::error::Error;
use crate::key::Direction;
use crate::requirement::{Contract, OutputOrdering, TieBreak};
use crate::segments::Segments;
use cluster_topk_abi::params::{RouterConfig, RouterShape};

/// The key of an expert whose group is excluded. The router's selection orders this negative NaN below −∞.
const EXCLUDED_KEY: f32 = -f32::NAN;

/// The contract for selecting the worst groups. Among equal groups, those with the larger index are excluded.
const EXCLUSION_CONTRACT: Contract = Contract {
    tie_break: TieBreak::PreferLargerIndex,
    ordering: OutputOrdering::Unsorted,
    ..Contract::DEFAULT
};

/// The buffers for selecting groups.
#[derive(Default)]
pub(super) struct RouterGroupScratch {
    /// The keys of the best one or two experts of each group.
    best_keys: Vec<f32>,
    group_scores: Vec<f32>,
    excluded_groups: Vec<u32>,
}

impl RouterGroupScratch {
    /// Sets the keys of all experts outside each token's best groups to [`EXCLUDED_KEY`].
    pub(super) fn keep_best_groups(
        &mut self,
        selector: RouterSelector,
        shape: RouterShape,
        config: RouterConfig,
        keys: &mut RouterTile,
    ) -> Result<(), Error> {
        let tokens = keys.view().row_count;
        let groups = shape.groups as usize;
        let group_size = shape.group_size() as usize;
        let excluded_count = groups - shape.selected_groups as usize;
        if excluded_count == 0 {
            return Ok(());
        }
        // A group's score is its best key, or the sum of its two best keys.
        let best_per_group = if group_size == 1 || config.scores_groups_by_max { 1 } else { 2 };
        self.best_keys.resize(tokens * groups * best_per_group, 0.0);
        let group_keys = Segments::rows(keys.view().as_slice(), tokens * groups, group_size);
        selector.select_largest_keys(group_keys, best_per_group, &mut self.best_keys)?;
        let scores = if best_per_group == 1 {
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
        self.excluded_groups.resize(tokens * excluded_count, 0);
        let scores = Segments::rows(scores, tokens, groups);
        selector.select_indices(
            Direction::Smallest,
            scores,
            excluded_count,
            EXCLUSION_CONTRACT,
            &mut self.excluded_groups,
        )?;
        for (keys, excluded) in keys.iter_rows_mut().zip(self.excluded_groups.chunks_exact(excluded_count)) {
            excluded
                .iter()
                .for_each(|&group| keys[group as usize * group_size..][..group_size].fill(EXCLUDED_KEY));
        }
        Ok(())
    }
}
