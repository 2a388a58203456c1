//! The basic forms of the store's operations, which earlier releases require of every store.

/// Derives the basic forms of `BlobStore` from the full ones. The store must implement all full forms, because their
/// defaults call the basic ones.
macro_rules! basic_forms {
    () => {
        fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
            self.known_stamped_entry(key).map(|stamped| stamped.entry)
        }

        async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
            Ok(self.stamped_entry(key).await?.map(|stamped| stamped.entry))
        }

        async fn list(&self, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
            Ok(self.list_stamped(start_after, limit).await?.into())
        }

        async fn begin(
            &self,
            key: &Key,
            precondition: Precondition,
            layout: Option<Layout>,
        ) -> Result<Self::Segment, ClientError> {
            self.begin_anchored(key, None, precondition, layout).await
        }

        async fn commit(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
            self.commit_anchored(commit, file, None, Anchoring::default()).await
        }

        async fn commit_with_user_attributes(
            &self,
            commit: BlobCommit,
            file: FileChange,
            user_attributes: &UserAttributes,
        ) -> Result<KeyEntry, ClientError> {
            self.commit_anchored(commit, file, Some(&user_attributes.clone().into()), Anchoring::default()).await
        }

        async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
            self.rename_into(from, to, no_replace, None).await
        }

        async fn set_attributes(&self, key: &Key, entry: &KeyEntry, new: Attributes) -> Result<KeyEntry, ClientError> {
            let known = self.known_stamped_entry(key).filter(|known| known.entry == *entry);
            Ok(self.set_attributes_stamped(key, &known.unwrap_or((*entry).into()), new).await?.entry)
        }

        async fn set_attributes_stamped(
            &self,
            key: &Key,
            current: &StampedEntry,
            attributes: Attributes,
        ) -> Result<StampedEntry, ClientError> {
            self.set_masked_attributes(key, current, attributes, AttributeMask::ALL).await
        }
    };
}

pub(super) use basic_forms;
