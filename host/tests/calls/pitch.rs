//! Tests that a call that writes only the k-th keys ignores the output pitch.

use cluster_topk::prelude::*;
use cluster_topk::{Segments, kth_largest};

#[test]
fn kth_keys_alone_have_no_pitch() {
    let mut kth = [0; 2];
    let rows = Segments::rows(&[1, 2, 3, 6, 5, 4], 2, 3);
    kth_largest(rows, 2, &mut kth).output_pitch(1).run(&Env::cpu()).expect("there are no rows");
    assert_eq!(kth, [2, 5]);
}
