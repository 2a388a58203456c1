//! The draws that would open a file or a directory, or drop the settings of a bucket.

use rand::RngExt;

use super::{Draw, Generator};
use crate::model::state::within;
use crate::model::step::{Setting, Step, Uploader, Via, bucket_of, parents};

impl Generator {
    /// Makes every seed pass through each of these draws.
    pub(super) fn open_with_access(&mut self) {
        let draws: [Draw; 4] = [Self::overwrite, Self::put_marker, Self::rename_bucket, Self::remove_marker];
        for draw in draws {
            while !self.attempt(draw) {
                self.write();
            }
        }
    }

    /// Makes a file private, and replaces it through several interfaces.
    pub(super) fn overwrite(&mut self) -> Option<()> {
        let (key, has_other_owner) = (self.regular_file()?, self.rng.random());
        self.make_parents(&key);
        self.push(Step::SetAccess { key: key.clone(), mode: 0o600, has_other_owner });
        let (via, data) = (self.pick([Uploader::Console, Uploader::Library])?, self.data(1));
        self.push(Step::Overwrite { via, key: key.clone(), data });
        let (via, data) = (self.pick([Via::Command, Via::S3])?, self.data(0));
        self.push(Step::Write { via, key, data, mode: 0o644 })
    }

    /// Picks a subdirectory with files, and gives it a marker.
    fn subdirectory(&mut self) -> Option<String> {
        let file = self.existing_key()?;
        self.make_parents(&file);
        parents(&file).nth(1).map(str::to_owned)
    }

    pub(super) fn put_marker(&mut self) -> Option<()> {
        // Its version would get a lock that the model does not know.
        let key = self.subdirectory().filter(|key| self.model.versions_in(bucket_of(key)).is_empty())?;
        let via = self.pick([Via::Command, Via::S3])?;
        self.push(Step::PutMarker { via, key })
    }

    /// Deletes only the marker of a directory. Through S3, the files follow, or a `chmod` cancels the deletion.
    pub(super) fn remove_marker(&mut self) -> Option<()> {
        let key = self.subdirectory()?;
        self.push(Step::Refused(Box::new(Step::Remove { via: Via::Command, key: key.clone() })));
        self.push(Step::Remove { via: Via::S3, key: key.clone() });
        if self.rng.random() {
            return self.push(Step::SetAccess { key, mode: 0o700, has_other_owner: false });
        }
        let files = within(&self.model.files, &key).into_keys().skip(1);
        self.extend(files.map(|key| Step::Remove { via: Via::S3, key }));
        Some(())
    }

    pub(super) fn rename_bucket(&mut self) -> Option<()> {
        let (via, setting) = (self.pick([Via::Command, Via::Mount])?, self.pick(Setting::ALL)?);
        let from = bucket_of(&self.existing_key()?).to_owned();
        self.prepare(Via::S3, &from);
        self.push(Step::Configure { key: from.clone(), setting, is_set: true });
        self.push(Step::Refused(Box::new(Step::Rename { via, from, to: "three/".to_owned() })))
    }
}
