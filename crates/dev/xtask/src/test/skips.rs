//! Marks prerequisites as unavailable and collects the tests that were skipped as a result.
//!
//! Tests check the markers through [`Prerequisite::require`]. Only a prerequisite marked here allows a skip, so a
//! server that is installed but fails to start still fails its tests.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use testenv::Prerequisite;

pub(super) struct Skips {
    directory: PathBuf,
    unavailable: Vec<Prerequisite>,
}

impl Skips {
    pub(super) fn new(directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(&directory)?;
        Ok(Self {
            directory,
            unavailable: Vec::new(),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn mark_unavailable(&mut self, prerequisite: Prerequisite) -> Result<()> {
        self.unavailable.push(prerequisite);
        Ok(fs::write(self.directory.join(prerequisite.id()), "")?)
    }

    /// Returns the tests skipped since the last call, as `BINARY_ID TEST_NAME`.
    pub(super) fn take(&self) -> Result<Vec<(Prerequisite, String)>> {
        let mut skipped = Vec::new();
        for &prerequisite in &self.unavailable {
            let list = self.directory.join(prerequisite.id());
            skipped.extend(
                fs::read_to_string(&list)?
                    .lines()
                    .map(|test| (prerequisite, test.to_owned())),
            );
            fs::write(list, "")?;
        }
        Ok(skipped)
    }
}
