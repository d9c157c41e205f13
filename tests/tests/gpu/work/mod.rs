//! Tests of what calls cost, as counted by the emulated driver: launches, workspace, bytes read and
//! instructions.

mod call;
mod cliffs;
mod columns;
mod counts;
mod fast;
mod hard_keys;
pub(crate) mod indexer;
mod jobs;
mod lengths;
mod options;
mod partition;
mod paths;
mod prefill;
mod pruning;
mod serving;
mod short_rows;
mod sorts;

pub(crate) use counts::{counted, counting, records, stream};

use crate::harness::Tests;

pub(crate) fn add(tests: &mut Tests) {
    macro_rules! add {
        ($module:ident::$test:ident, $multiprocessors:literal) => {
            let folder = concat!(env!("CARGO_TARGET_TMPDIR"), "/work/", stringify!($test));
            let settings = [("EMULATED_PROFILE", folder), ("EMULATED_MULTIPROCESSORS", $multiprocessors)];
            tests
                .add_on_emulated(concat!("work::", stringify!($test)), &settings, $module::$test)
                .long_if(stringify!($test) != "the_fast_path");
        };
    }
    add!(options::options_cost_no_launch, "2");
    add!(options::options_cost_no_launch_of_a_group, "132");
    add!(options::magnitudes_are_not_copied, "2");
    add!(lengths::counters_spare_the_fill, "8");
    add!(lengths::short_rows_in_wide_buffers, "132");
    add!(lengths::ragged_segments_by_their_mean, "2");
    add!(serving::no_keys_are_a_cliff_for_a_sampled_cluster, "8");
    add!(serving::no_keys_are_a_cliff_for_a_block, "8");
    add!(serving::no_keys_are_a_cliff_for_a_cluster, "132");
    add!(serving::no_keys_are_a_cliff_for_a_divided_launch, "32");
    add!(serving::a_sample_of_single_keys_is_sparse, "32");
    add!(serving::rows_in_trouble_are_rescued, "2");
    add!(short_rows::no_keys_are_a_cliff_for_the_network, "1");
    add!(short_rows::the_network_orders_by_magnitude_and_index_itself, "8");
    add!(short_rows::the_network_selects_for_other_jobs, "8");
    add!(columns::sorted_columns_are_no_cliff, "1");
    add!(partition::no_keys_are_a_cliff_for_a_partition, "1");
    add!(sorts::no_keys_are_a_cliff_for_a_sort, "1");
    add!(sorts::no_number_of_ties_is_a_cliff, "1");
    add!(pruning::few_long_rows_get_the_whole_gpu, "132");
    add!(pruning::the_grid_applies_options_in_its_one_launch, "132");
    add!(paths::the_fast_path, "132");
    add!(paths::plain_calls_take_the_fast_path, "132");
    add!(paths::the_longest_path, "132");
    add!(paths::a_stream_is_under_way_and_has_few_barriers, "132");
    add!(fast::usual_calls_take_the_fast_path, "8");
    add!(fast::usual_forms_take_the_fast_path, "8");
    add!(fast::fast_path_takes_long_plateaus, "8");
    add!(fast::structured_keys_stay_on_the_fast_path, "8");
    add!(fast::hopeless_rows_are_left_before_they_are_read, "8");
    add!(prefill::no_keys_are_a_cliff_for_a_prefill, "8");
    add!(prefill::a_prefill_reads_its_rows_once_or_twice, "8");
    add!(prefill::a_prefill_ends_although_its_samples_mislead, "8");
    add!(prefill::a_prefill_takes_no_wide_bucket_for_ties, "8");
    add!(prefill::a_nan_costs_a_prefill_one_more_pass, "8");
    add!(lengths::multiprocessors_read_alike, "132");
    add!(options::the_order_of_nans_is_free, "132");
    add!(jobs::a_router_reads_once, "1");
    add!(jobs::a_draw_without_top_k_sorts_nothing, "132");
    add!(jobs::short_rows_take_few_instructions, "1");
    add!(jobs::top_k_and_top_p_share_a_search, "132");
    add!(jobs::flat_rows_are_not_slow, "132");
    add!(jobs::rows_far_from_zero_are_not_slow, "132");
}
