//! Tests passing `ndarray` arrays and views as segments.

use cluster_topk::Error;
use cluster_topk::prelude::*;
use ndarray::{Array, Array3, ArrayRef, Axis, Dimension, SliceInfoElem, arr0, s};
use std::assert_matches;

fn smallest<D: Dimension>(array: &ArrayRef<i32, D>) -> Result<Vec<i32>, Error> {
    let mut smallest = vec![0; array.len() / array.shape().last().copied().unwrap_or(1).max(1)];
    min_keys(Segments::array(array)?, 1, &mut smallest).without_fill().run(&Env::cpu())?;
    Ok(smallest)
}

#[test]
fn rows_run_along_the_last_axis() {
    let array: Array3<i32> = Array::from_shape_fn((2, 3, 4), |(i, j, l)| (100 * i + 10 * j + l) as i32);
    assert_eq!(smallest(&array), Ok(vec![0, 10, 20, 100, 110, 120]));
    let plane = array.index_axis(Axis(0), 1);
    assert_eq!(smallest(&plane), Ok(vec![100, 110, 120]));
    assert_eq!(smallest(&plane.t()), Ok(vec![100, 101, 102, 103]));
    assert_eq!(smallest(&plane.slice(s![1.., ..])), Ok(vec![110, 120]));
    assert_eq!(smallest(&plane.row(2)), Ok(vec![120]));
    assert_eq!(smallest(&arr0(7)), Ok(vec![7]));
    assert_eq!(smallest(&plane.slice(s![.., ..0])), Ok(vec![]));
}

#[test]
fn slices_with_gaps_are_read_in_place() {
    let array = Array::from_shape_fn((3, 4, 6), |(i, j, l)| ((i * 24 + j * 6 + l) * 37 % 73) as i32);
    let of_slice = |slice: &[SliceInfoElem]| -> Result<(), Error> {
        let array = array.view().into_dyn();
        let segments = Segments::array_slice(&array, slice)?;
        let view = array.slice(slice);
        let expected = Vec::from_iter(view.rows().into_iter().map(|row| *row.iter().min().unwrap()));
        let mut smallest = vec![0; expected.len()];
        min_keys(segments, 1, &mut smallest).run(&Env::cpu())?;
        assert_eq!(smallest, expected, "{slice:?}");
        Ok(())
    };
    assert_eq!(of_slice(s![.., -1, ..].as_ref()), Ok(()));
    assert_eq!(of_slice(s![1.., .., 1..5].as_ref()), Ok(()));
    assert_eq!(of_slice(s![.., ..;2, 1..;2].as_ref()), Ok(()));
    assert_eq!(of_slice(s![.., ndarray::NewAxis, .., 2].as_ref()), Ok(()));
    assert_eq!(of_slice(s![3.., 0, ..].as_ref()), Ok(()));
    assert_eq!(of_slice(s![.., 1.., ..].as_ref()), Err(Error::ArrayLayout { shape: vec![3, 3, 6] }));
    assert_eq!(of_slice(s![..;-1, 0, ..].as_ref()), Err(Error::ArrayLayout { shape: vec![3, 6] }));
    for slice in
        [s![.., 4, ..].as_ref(), s![.., -5, ..].as_ref(), s![..4, .., ..].as_ref(), s![.., 0].as_ref()]
    {
        assert_matches!(of_slice(slice), Err(Error::BadSlice { .. }), "{slice:?}");
    }
}

#[test]
fn the_short_way_takes_any_view() {
    let array = ndarray::array![[3, 8, 5], [9, 1, 5]];
    let top = cluster_topk::Top::smallest(5).axis(0).of_array(&array.slice(s![.., ..;-2]).t());
    assert_eq!(top, Ok((ndarray::array![[3, 5], [5, 9]], ndarray::array![[1, 0], [0, 1]])));
    assert_eq!(cluster_topk::Top::largest(1).of_array(&arr0(7)), Err(Error::NoSuchAxis { axis: 0, axes: 0 }));
    assert_eq!(
        cluster_topk::Top::largest(2).of_array(&array.slice(s![..0, ..])).map(|top| top.1.dim()),
        Ok((0, 2))
    );
}

#[test]
fn gaps_and_other_orders_are_refused() {
    let array = Array3::<i32>::zeros((2, 3, 4));
    let refused = |shape: [usize; 3]| Err(Error::ArrayLayout { shape: shape.to_vec() });
    assert_eq!(smallest(&array.slice(s![.., .., 1..])), refused([2, 3, 3]));
    assert_eq!(smallest(&array.t()), refused([4, 3, 2]));
    assert_eq!(smallest(&array.slice(s![.., .., ..;-1])), refused([2, 3, 4]));
    assert!(smallest(&array.t().as_standard_layout()).is_ok());
}
