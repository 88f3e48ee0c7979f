import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Uses jetcd with default settings: Recipes URL... It exits with 0 if all answers are right. */
public class Recipes {
    static final int WITHIN_S = 60;

    public static void main(String[] urls) {
        try (Client client = Client.builder().endpoints(urls).build()) {
            expect("members", get(client.getClusterClient().listMember()).getMembers().size(), urls.length);
            expect("has a leader", get(client.getMaintenanceClient().statusMember(urls[0])).getLeader() != 0, true);
            transactions(client.getKVClient());
            leasesAndWatches(client);
            locksAndElections(client);
        } catch (Exception failure) {
            failure.printStackTrace();
            System.exit(1);
        }
        // The client leaves threads behind.
        System.exit(0);
    }

    static void transactions(KV kv) throws Exception {
        for (boolean isFirst : new boolean[] {true, false}) {
            var creation = kv.txn().If(new Cmp(bytes("A/java"), Cmp.Op.EQUAL, CmpTarget.version(0)))
                .Then(Op.put(bytes("A/java"), bytes("1"), PutOption.DEFAULT), Op.put(bytes("z/java"), bytes("2"), PutOption.DEFAULT));
            expect("a creation succeeds", get(creation.commit()).isSucceeded(), isFirst);
        }
        expect("keys", get(kv.get(bytes("z/"), GetOption.builder().isPrefix(true).build())).getCount(), 1L);
        expect("deleted keys", get(kv.delete(bytes("A/java"))).getDeleted(), 1L);
    }

    static void leasesAndWatches(Client client) throws Exception {
        var leases = client.getLeaseClient();
        long lease = get(leases.grant(600)).getID();
        var put = get(client.getKVClient().put(bytes("bound"), bytes("1"), PutOption.builder().withLeaseId(lease).build()));
        var events = new LinkedBlockingQueue<String>();
        var since = WatchOption.builder().withRevision(put.getHeader().getRevision()).build();
        try (var watch = client.getWatchClient().watch(bytes("bound"), since,
                response -> response.getEvents().forEach(event -> events.add(event.getEventType().name())))) {
            expect("the renewed time to live", get(leases.keepAliveOnce(lease)).getTTL(), 600L);
            expect("bound keys", get(leases.timeToLive(lease, LeaseOption.builder().withAttachedKeys().build())).getKeys().size(), 1);
            get(leases.revoke(lease));
            expect("the first event", events.poll(WITHIN_S, TimeUnit.SECONDS), "PUT");
            expect("the second event", events.poll(WITHIN_S, TimeUnit.SECONDS), "DELETE");
        }
    }

    static void locksAndElections(Client client) throws Exception {
        long one = get(client.getLeaseClient().grant(600)).getID(), other = get(client.getLeaseClient().grant(600)).getID();
        var held = get(client.getLockClient().lock(bytes("door"), one));
        var awaited = client.getLockClient().lock(bytes("door"), other);
        var elections = client.getElectionClient();
        var leader = get(elections.campaign(bytes("chair"), one, bytes("ada"))).getLeader();
        expect("the leader", get(elections.leader(bytes("chair"))).getKv().getValue(), bytes("ada"));
        get(elections.resign(leader));
        expect("a held lock is granted again", awaited.isDone(), false);
        get(client.getLockClient().unlock(held.getKey()));
        get(awaited);
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text, StandardCharsets.UTF_8);
    }

    static <T> T get(Future<T> future) throws Exception {
        return future.get(WITHIN_S, TimeUnit.SECONDS);
    }

    static void expect(String what, Object got, Object wanted) {
        if (!Objects.equals(got, wanted)) {
            throw new IllegalStateException(what + ": got " + got + ", wanted " + wanted);
        }
    }
}
