//! Arrays of the crate ndarray as segments (feature `ndarray`).

use super::Segments;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use ndarray::{ArrayRef, ArrayView, Dimension, SliceArg, SliceInfoElem};

impl<'a, K: Key> Segments<'a, K, HostMemory, usize> {
    /// The rows of an array, or of a view of one: a segment is a run along the last axis (feature `ndarray`).
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// use ndarray::{Array2, array};
    ///
    /// let scores = array![[0.1f32, 0.9, 0.4, 0.9], [0.7, 0.2, 0.8, 0.3]];
    /// let mut places = vec![0u32; 2 * 3];
    /// max_indices(Segments::array(&scores)?, 3, &mut places).run(&Env::cpu())?;
    /// let places = Array2::from_shape_vec((2, 3), places)?;
    /// assert_eq!(places, array![[1, 3, 2], [2, 0, 3]]);
    ///
    /// // The best row of each column: nothing is copied.
    /// let mut best = vec![0u32; 4];
    /// max_indices(Segments::array(&scores.t())?, 1, &mut best).run(&Env::cpu())?;
    /// assert_eq!(best, [1, 0, 1, 0]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::ArrayLayout`] unless the elements are one run of memory in which the rows are evenly spaced.
    /// A slice of an array that leaves out whole rows at its ends is one. For a slice with gaps use
    /// [`array_slice`](Self::array_slice): a view does not borrow its gaps, which may be written
    /// meanwhile, and an engine takes one run of memory.
    pub fn array<D: Dimension>(array: &'a ArrayRef<K, D>) -> Result<Self, Error> {
        Self::within(array.as_slice_memory_order(), array.view())
    }

    /// The rows of `array.slice(slice)`, which may have gaps; nothing is copied (feature `ndarray`).
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// use ndarray::{array, s};
    ///
    /// // The logits of two sequences at two positions; those of the last position count.
    /// let logits = array![[[9.0f32, 0.0, 0.0], [0.1, 0.2, 0.7]], [[9.0, 0.0, 0.0], [0.3, 0.6, 0.1]]];
    /// let mut tokens = [0usize; 2];
    /// max_indices(Segments::array_slice(&logits, s![.., -1, ..])?, 1, &mut tokens).run(&Env::cpu())?;
    /// assert_eq!(tokens, [2, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::BadSlice`]; [`Error::ArrayLayout`] if `array` has gaps itself, or the rows of the slice are
    /// reversed or not evenly spaced.
    pub fn array_slice<D: Dimension>(
        array: &'a ArrayRef<K, D>,
        slice: impl SliceArg<D>,
    ) -> Result<Self, Error> {
        // ndarray panics for a slice that does not fit.
        if slice.in_ndim() != array.ndim() || !fits(slice.as_ref(), array.shape()) {
            let slice = Vec::from_iter(slice.as_ref().iter().map(ToString::to_string)).join(", ");
            return Err(Error::BadSlice { slice: format!("[{slice}]"), shape: array.shape().to_vec() });
        }
        Self::within(array.as_slice_memory_order(), array.slice(slice))
    }

    /// The rows of a view whose elements lie in `memory`.
    fn within<D: Dimension>(memory: Option<&'a [K]>, view: ArrayView<'_, K, D>) -> Result<Self, Error> {
        let shape = view.shape();
        let (&length, outer) = shape.split_last().unwrap_or((&1, &[]));
        let count = outer.iter().product::<usize>();
        if view.is_empty() {
            return Ok(Segments::rows(&[], count, length));
        }
        let refused = || Error::ArrayLayout { shape: shape.to_vec() };
        let (mut stride, mut pitch, mut rows) = (1, length, 1);
        // The distance along an axis of one element is not used, and may be anything.
        for axis in (0..shape.len()).rev().filter(|&axis| shape[axis] > 1) {
            let distance = usize::try_from(view.strides()[axis]).map_err(|_| refused())?;
            if axis == outer.len() {
                stride = distance;
                continue;
            }
            if rows == 1 {
                pitch = distance;
            } else if distance != pitch * rows {
                return Err(refused());
            }
            rows *= shape[axis];
        }
        let memory = memory.ok_or_else(refused)?;
        let first = (view.as_ptr().addr() - memory.as_ptr().addr()) / size_of::<K>();
        Ok(Segments::rows(&memory[first..], count, length).pitch(pitch).element_stride(stride))
    }
}

/// Whether all indices of a slice lie within the axes, which are as many as it takes.
#[inline]
fn fits(slice: &[SliceInfoElem], shape: &[usize]) -> bool {
    slice.iter().filter(|element| !element.is_new_axis()).zip(shape).all(|(element, &length)| {
        let length = length as isize;
        match *element {
            SliceInfoElem::Index(index) => (-length..length).contains(&index),
            SliceInfoElem::Slice { start, end, step } => {
                step != 0 && [start, end.unwrap_or(0)].iter().all(|end| (-length..=length).contains(end))
            }
            SliceInfoElem::NewAxis => true,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prelude::*;
    use ndarray::{Array, Array3, Axis, arr0, s};

    fn smallest<D: Dimension>(array: &ArrayRef<i32, D>) -> Result<Vec<i32>, Error> {
        let mut smallest = vec![0; array.len() / array.shape().last().copied().unwrap_or(1).max(1)];
        min_keys(Segments::array(array)?, 1, &mut smallest).run(&Env::cpu())?;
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
            assert!(matches!(of_slice(slice), Err(Error::BadSlice { .. })), "{slice:?}");
        }
    }

    #[test]
    fn the_short_way_takes_any_view() {
        let array = ndarray::array![[3, 8, 5], [9, 1, 5]];
        let top = crate::Top::smallest(5).axis(0).of_array(&array.slice(s![.., ..;-2]).t());
        assert_eq!(top, Ok((ndarray::array![[3, 5], [5, 9]], ndarray::array![[1, 0], [0, 1]])));
        assert_eq!(crate::Top::largest(1).of_array(&arr0(7)), Err(Error::NoSuchAxis { axis: 0, axes: 0 }));
        assert_eq!(
            crate::Top::largest(2).of_array(&array.slice(s![..0, ..])).map(|top| top.1.dim()),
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
}
