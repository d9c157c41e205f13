//! Summary statistics of ratios, such as speedups.

/// A ratio, together with the measurement that it belongs to.
#[derive(Clone, Copy, Debug)]
pub struct Ratio<T> {
    /// The ratio itself.
    pub value: f64,
    /// Identifies the measurement, so that a report can name its worst case.
    pub subject: T,
}

/// A non-empty list of ratios.
#[derive(Clone, Debug)]
pub struct Summary<T> {
    ratios: Vec<Ratio<T>>,
}

impl<T> Summary<T> {
    /// Collects `ratios`, or returns `None` if there are none.
    pub fn new(ratios: impl IntoIterator<Item = Ratio<T>>) -> Option<Self> {
        let ratios = Vec::from_iter(ratios);
        (!ratios.is_empty()).then_some(Self { ratios })
    }

    /// Returns the number of ratios, which is at least 1.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.ratios.len()
    }

    /// Returns the geometric mean.
    #[must_use]
    pub fn mean(&self) -> f64 {
        (self.ratios.iter().map(|ratio| ratio.value.ln()).sum::<f64>() / self.count() as f64).exp()
    }

    /// Returns the smallest ratio, or the first of several equal ones.
    #[must_use]
    pub fn min(&self) -> &Ratio<T> {
        self.ratios.iter().min_by(|a, b| a.value.total_cmp(&b.value)).expect("there is a ratio")
    }

    /// Returns the largest ratio, or the last of several equal ones.
    #[must_use]
    pub fn max(&self) -> &Ratio<T> {
        self.ratios.iter().max_by(|a, b| a.value.total_cmp(&b.value)).expect("there is a ratio")
    }

    /// Returns the ratios that are less than `limit`.
    pub fn below(&self, limit: f64) -> impl Iterator<Item = &Ratio<T>> {
        self.ratios.iter().filter(move |ratio| ratio.value < limit)
    }
}
