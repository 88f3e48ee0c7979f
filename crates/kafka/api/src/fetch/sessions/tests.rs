use std::ops::Range;

use super::*;

const NOT_FOUND: Result<bool, ErrorCode> = Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);

struct Client {
    session: Option<FetchSession>,
    owner: SessionOwner,
    pool: Arc<MemoryPool>,
}

impl Client {
    fn new(pool_bytes: usize) -> Self {
        let pool = MemoryPool::new("sessions", pool_bytes, pool_bytes);
        Client { session: None, owner: SessionOwner::default(), pool }
    }

    fn fetch(&mut self, session_epoch: i32, numbers: Range<i32>) -> Result<bool, ErrorCode> {
        let wanted = |partition| FetchPartition { partition, ..Default::default() };
        let partitions = numbers.map(wanted).collect();
        let topics = vec![FetchTopic { partitions, ..Default::default() }];
        let session_id = self.session.as_ref().map_or(0, |it| it.id);
        let mut request = FetchRequest { session_id, session_epoch, topics, ..Default::default() };
        FetchSession::complete(&mut self.session, &mut request, self.owner.clone(), &self.pool)
    }
}

#[test]
fn a_session_that_outgrows_the_pool_or_its_limit_ends_and_frees_its_memory() {
    for (pool_bytes, too_many) in [(64 << 10, 1_000), (1 << 30, PARTITIONS_MAX as i32 + 1)] {
        let mut client = Client::new(pool_bytes);
        assert_eq!(client.fetch(0, 0..too_many), Ok(false));
        assert_eq!(client.fetch(0, 0..10), Ok(true));
        assert!(client.pool.reserved_bytes() > 10 * PARTITION_BYTES);
        assert_eq!(client.fetch(1, 10..too_many), NOT_FOUND);
        assert_eq!(client.pool.reserved_bytes(), 0);
    }
}

#[test]
fn another_user_finds_no_session() {
    let mut client = Client::new(1 << 20);
    assert_eq!(client.fetch(0, 0..1), Ok(true));
    client.owner.user = Some("ada".into());
    assert_eq!(client.fetch(1, 0..0), NOT_FOUND);
}

#[test]
fn the_epoch_after_the_highest_is_one() {
    let mut client = Client::new(1 << 20);
    assert_eq!(client.fetch(0, 0..1), Ok(true));
    client.session.as_mut().unwrap().epoch = i32::MAX;
    assert_eq!(client.fetch(i32::MIN, 0..0), Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH));
    assert_eq!(client.fetch(1, 0..0), Ok(true));
}
