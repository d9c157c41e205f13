//! One small call of each kind of job, to test code that is generic over the trait `Job`.

/// Passes each job to `$serve`, and checks the outputs.
///
/// `$serve` must run the job, and return the number of segments, the length and the `k` of its plan.
/// `$upload` and `$download` copy buffers to and from the engine's memory.
#[macro_export]
macro_rules! every_job {
    ($env:expr, $serve:expr, $upload:expr, $download:expr) => {{
        use cluster_topk::Direction::{Largest, Smallest};
        use cluster_topk::merging::{Accumulator, Lists, merge};
        use cluster_topk::routing::GroupedRouter;
        use cluster_topk::sampling::{Draw, filter_logits, log_softmax_topk, sample};
        let keys = $upload(&[0.1f32, 0.9, 0.4, /*  */ 0.7, 0.2, 0.8][..]);
        let rows = cluster_topk::Segments::rows(&keys, 2, 3);
        let (mut best, mut indices) = ($upload(&[0f32; 2][..]), $upload(&[0u32; 2][..]));
        let (mut tokens, mut ids) = ($upload(&[0i32; 2][..]), $upload(&[0i64; 2][..]));

        assert_eq!($serve(cluster_topk::select(Smallest, rows, 1).indices(&mut indices), $env), [2, 3, 1]);
        assert_eq!($download(&indices), [0, 1]);
        assert_eq!($serve(sample(rows, 1, Draw { seed: 1, position: 0 }, &mut tokens), $env), [2, 3, 1]);
        assert_eq!($download(&tokens), [1, 2]);
        let mut filtered = $upload(&[0f32; 6][..]);
        assert_eq!($serve(filter_logits(rows, 2, &mut filtered), $env), [2, 3, 2]);
        assert_eq!($download(&filtered), [f32::NEG_INFINITY, 0.9, 0.4, 0.7, f32::NEG_INFINITY, 0.8]);
        assert_eq!($serve(log_softmax_topk(rows, 1, &mut best, &mut indices), $env), [2, 3, 1]);
        assert_eq!($download(&indices), [1, 2]);
        let router = GroupedRouter { experts: 3, groups: 1, best_groups: 1, k: 1 };
        assert_eq!($serve(router.route(&keys, 2, &mut indices, &mut best), $env), [2, 3, 1]);
        assert_eq!($download(&indices), [1, 2]);
        let listed = $upload(&[10i32, 11, 12, 13, 14, 15][..]);
        assert_eq!(
            $serve(merge(Largest, Lists::new(&keys, &listed, [2, 1, 3]), 2, &mut best, &mut ids), $env),
            [1, 6, 2]
        );
        assert_eq!($download(&ids), [11, 15]);
        assert_eq!(
            $serve(Accumulator::new(Smallest, [2, 1], &mut best, &mut ids).add(rows), $env),
            [2, 3, 1]
        );
        assert_eq!($download(&ids), [0, 1]);
        assert_eq!(
            $serve(cluster_topk::sparsity::sparsify(Largest, rows, 2, &mut filtered), $env),
            [2, 3, 2]
        );
        assert_eq!($download(&filtered), [0.0, 0.9, 0.4, 0.7, 0.0, 0.8]);
    }};
}
