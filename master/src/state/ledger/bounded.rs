//! Limits the commands of jobs by bytes. A limit on the number of items is not enough, because their records vary in
//! size, and a command that the store refuses for its size would be planned again in every round.

use super::{Ledger, TransactResult};
use crate::state::failure::Failure;
use crate::store::{PREFIX_COMMAND_LIMIT_BYTES, StoreSession};

/// Size above which a command is planned again with fewer items.
const COMMAND_BUDGET_BYTES: usize = 1 << 20;

impl Ledger {
    /// Like [`Self::transact`], for a `plan` that handles as many items as its second argument allows. That number
    /// starts at `limit`, and shrinks until the command fits in the budget or has one item.
    pub(crate) async fn transact_bounded<T>(
        &self,
        mut limit: usize,
        mut plan: impl FnMut(&mut StoreSession, usize) -> Result<T, Failure>,
    ) -> Result<TransactResult<T>, Failure> {
        loop {
            let attempt = |session: &mut StoreSession| {
                let excess = match plan(session, limit) {
                    Ok(result) => match session.excess_factor(COMMAND_BUDGET_BYTES) {
                        excess if excess > 1 && limit > 1 => excess,
                        _ => return Ok(Ok(result)),
                    },
                    Err(Failure::TooLarge) if limit > 1 => PREFIX_COMMAND_LIMIT_BYTES / COMMAND_BUDGET_BYTES,
                    Err(failure) => return Err(failure),
                };
                session.discard();
                Ok(Err(excess))
            };
            let TransactResult { index, result } = self.transact(attempt).await?;
            match result {
                Ok(result) => return Ok(TransactResult { index, result }),
                Err(excess) => limit = (limit / excess).max(1),
            }
            tokio::task::yield_now().await;
        }
    }

    /// Runs `plan` for all `items`, in successive bounded commands of up to `limit` items. After an error, the earlier
    /// commands remain applied.
    pub(crate) async fn transact_batches<I, T>(
        &self,
        mut items: &[I],
        limit: usize,
        mut plan: impl FnMut(&mut StoreSession, &[I]) -> Result<T, Failure>,
    ) -> Result<Vec<TransactResult<T>>, Failure> {
        let (mut results, mut next) = (Vec::new(), limit);
        while !items.is_empty() {
            let batch = |session: &mut StoreSession, count: usize| Ok((plan(session, &items[..count])?, count));
            let TransactResult { index, result: (result, count) } =
                self.transact_bounded(next.min(items.len()), batch).await?;
            results.push(TransactResult { index, result });
            (items, next) = (&items[count..], limit.min(2 * count));
        }
        Ok(results)
    }
}

#[cfg(test)]
mod tests {
    use super::{COMMAND_BUDGET_BYTES, Failure, StoreSession};

    async fn batch_lengths(sizes: &[usize]) -> Vec<usize> {
        let items: Vec<_> = sizes.iter().enumerate().collect();
        let plan = |session: &mut StoreSession, batch: &[(usize, &usize)]| {
            for (number, size) in batch {
                session.put(format!("kv/{number}"), vec![0; **size]);
            }
            Ok(batch.len())
        };
        let done = crate::fakes::ledger().transact_batches(&items, 8, plan).await.unwrap();
        done.into_iter().map(|done| done.result).collect()
    }

    #[tokio::test]
    async fn plan_that_is_stopped_for_its_size_gets_fewer_items() {
        let plan = |_: &mut StoreSession, limit| if limit > 10 { Err(Failure::TooLarge) } else { Ok(limit) };
        assert!(crate::fakes::ledger().transact_bounded(256, plan).await.unwrap().result > 1);
    }

    #[tokio::test]
    async fn batches_are_limited_by_count_and_by_bytes() {
        assert_eq!(batch_lengths(&[1; 10]).await, [8, 2]);
        assert_eq!(batch_lengths(&[COMMAND_BUDGET_BYTES / 4; 8]).await, [4, 4]);
        assert_eq!(batch_lengths(&[3 * COMMAND_BUDGET_BYTES; 3]).await, [1, 1, 1]);
        assert_eq!(batch_lengths(&[3 * COMMAND_BUDGET_BYTES, 1, 1]).await, [3]);
    }
}
