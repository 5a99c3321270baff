//! A bucket on a server with the protocol of S3: that of the uploaded files, or another one for backups.

use std::{ops::Range, sync::Arc};

use futures_util::StreamExt;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, path::Path};

use super::{ObjectWriter, StoreError, s3_client};
use crate::{Content, Files, S3Settings};

/// A client for one bucket. Clones share it.
#[derive(Clone)]
pub struct Bucket(pub(super) Arc<dyn ObjectStore>);

/// Writes one object, of at most 10,000 parts of 5 MiB.
pub struct BucketWriter(ObjectWriter);

impl Files {
    /// A client for any bucket.
    ///
    /// # Errors
    /// If the settings are not valid.
    pub fn bucket(&self, settings: &S3Settings) -> Result<Bucket, StoreError> {
        Ok(Bucket(Arc::new(s3_client(settings, &self.inner.stores.tls)?)))
    }

    /// Begins to write an object to a bucket.
    ///
    /// # Errors
    /// If there is no place for temporary files.
    pub fn write_to_bucket(&self, bucket: Bucket, name: &str) -> Result<BucketWriter, StoreError> {
        Ok(BucketWriter(self.inner.stores.write_object(bucket, name, None)?))
    }
}

impl Bucket {
    /// Reads a part of an object.
    ///
    /// # Errors
    /// If there is no such object, or the server does not answer.
    #[crate::boxed]
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Content, StoreError> {
        let options = GetOptions::new().with_range(Some(range));
        let found = self.0.get_opts(&Path::from(name), options).await?;
        Ok(found.into_stream().map(|bytes| bytes.map_err(StoreError::from)).boxed())
    }

    /// Deletes an object. It is no error if there is none.
    ///
    /// # Errors
    /// If the server refuses, or does not answer.
    #[crate::boxed]
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        match self.0.delete(&Path::from(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl BucketWriter {
    /// Adds the next bytes.
    ///
    /// # Errors
    /// If the server refuses them. Call [`Self::abort`] then.
    #[crate::boxed]
    pub async fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.0.put(bytes).await
    }

    /// Makes the object readable.
    ///
    /// # Errors
    /// If the server refuses it.
    #[crate::boxed]
    pub async fn finish(self) -> Result<(), StoreError> {
        self.0.finish().await
    }

    /// Deletes the parts that were sent.
    #[crate::boxed]
    pub async fn abort(self) {
        self.0.abort().await;
    }
}
