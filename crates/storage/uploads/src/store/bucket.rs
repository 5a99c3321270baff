//! Client for S3-compatible buckets, used for both uploaded files and backups.

use std::{ops::Range, sync::Arc};

use futures_util::StreamExt;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, path::Path};

use super::{ObjectWriter, StoreError, s3_client};
use crate::{Content, Files, S3Settings};

/// Cloneable client for one bucket.
#[derive(Clone)]
pub struct Bucket(pub(super) Arc<dyn ObjectStore>);

/// Writes a single object, consisting of up to 10,000 parts of 5 MiB each.
pub struct BucketWriter(ObjectWriter);

impl Files {
    /// Creates a client for an arbitrary bucket.
    ///
    /// # Errors
    /// Fails if the settings are invalid.
    pub fn bucket(&self, settings: &S3Settings) -> Result<Bucket, StoreError> {
        Ok(Bucket(Arc::new(s3_client(settings, &self.inner.stores.tls)?)))
    }

    /// Opens a writer for an object in `bucket`.
    ///
    /// # Errors
    /// Fails if a temporary file cannot be created.
    pub fn write_to_bucket(&self, bucket: Bucket, name: &str) -> Result<BucketWriter, StoreError> {
        Ok(BucketWriter(self.inner.stores.write_object(bucket, name, None)?))
    }
}

impl Bucket {
    /// Streams a byte range of an object.
    ///
    /// # Errors
    /// Fails if the object does not exist or the S3 server is unreachable.
    #[crate::boxed]
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Content, StoreError> {
        let options = GetOptions::new().with_range(Some(range));
        let object = self.0.get_opts(&Path::from(name), options).await?;
        Ok(object
            .into_stream()
            .map(|bytes| bytes.map_err(StoreError::from))
            .boxed())
    }

    /// Deletes an object. Succeeds if it does not exist.
    ///
    /// # Errors
    /// Fails if the S3 server is unreachable or rejects the request.
    #[crate::boxed]
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        match self.0.delete(&Path::from(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl BucketWriter {
    /// Appends the next chunk.
    ///
    /// # Errors
    /// Fails if the S3 server rejects the data, in which case the caller should call [`Self::abort`].
    #[crate::boxed]
    pub async fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.0.put(bytes).await
    }

    /// Completes the upload and makes the object readable.
    ///
    /// # Errors
    /// Fails if the S3 server rejects the object.
    #[crate::boxed]
    pub async fn finish(self) -> Result<(), StoreError> {
        self.0.finish().await
    }

    /// Aborts the upload and deletes any parts already sent.
    #[crate::boxed]
    pub async fn abort(self) {
        self.0.abort().await;
    }
}
