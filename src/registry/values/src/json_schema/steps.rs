//! The bound on work that can grow faster than a text.

/// The steps that are left. A step is about one keyword.
pub struct Steps {
    left: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct OutOfSteps;

impl Steps {
    #[must_use]
    pub fn new(count: usize) -> Self {
        Self { left: count }
    }

    #[must_use]
    pub fn left(&self) -> usize {
        self.left
    }

    /// # Errors
    /// If fewer are left.
    pub fn spend(&mut self, count: usize) -> Result<(), OutOfSteps> {
        self.left = self.left.checked_sub(count).ok_or(OutOfSteps)?;
        Ok(())
    }
}
