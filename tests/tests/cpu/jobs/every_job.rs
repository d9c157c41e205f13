//! Tests that a function that is generic over the trait `Job` can run every kind of job.

use cluster_topk::prelude::*;
use cluster_topk_tests::every_job;

#[test]
fn one_function_serves_all_kinds() {
    fn serve<'w, V>(job: impl cluster_topk::Job<'w, V>, env: &V) -> [u64; 3] {
        let plan = job.plan(env).unwrap();
        assert_eq!(job.workspace_bytes(env), Ok(0));
        job.prepare(env).unwrap();
        job.run(env).unwrap();
        [plan.num_segments, plan.max_segment_size, plan.max_k]
    }
    every_job!(&Env::cpu(), serve, <[_]>::to_vec, Vec::clone);
}
