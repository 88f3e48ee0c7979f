import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisStringCommands;
import io.lettuce.core.cluster.RedisClusterClient;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;

/** A client with default settings, for test_client_failover.py: CLIENT MODE PORT... */
public class Failover {
    static final String HOST = "127.0.0.1";
    static final String PRIMARY = "mymaster";
    static final int KEYS = 32;

    record Client(BiConsumer<String, String> set, UnaryOperator<String> get) {}

    public static void main(String[] words) throws IOException, InterruptedException {
        List<Integer> ports = Arrays.stream(words).skip(2).map(Integer::valueOf).toList();
        Client client = switch (words[0]) {
            case "jedis" -> jedis(words[1], ports);
            case "lettuce" -> lettuce(words[1], ports);
            default -> redisson(words[1], ports);
        };
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String value; (value = input.readLine()) != null; ) {
            int errors = 0;
            for (int key = 0; key < KEYS; ) {
                try {
                    client.set.accept("key" + key, value);
                    if (!Objects.equals(client.get.apply("key" + key), value)) {
                        throw new AssertionError("a read has missed a write");
                    }
                    key++;
                } catch (RuntimeException error) {
                    System.err.println(error);
                    errors++;
                    Thread.sleep(100);
                }
            }
            System.out.println(errors);
        }
        System.exit(0);
    }

    static Client jedis(String mode, List<Integer> ports) {
        Set<HostAndPort> nodes = ports.stream().map(port -> new HostAndPort(HOST, port)).collect(Collectors.toSet());
        UnifiedJedis jedis = switch (mode) {
            case "plain" -> RedisClient.create(HOST, ports.get(0));
            case "cluster" -> redis.clients.jedis.RedisClusterClient.create(nodes);
            default -> RedisSentinelClient.builder().masterName(PRIMARY).sentinels(nodes).build();
        };
        return new Client(jedis::set, jedis::get);
    }

    static Client lettuce(String mode, List<Integer> ports) {
        List<RedisURI> nodes = ports.stream().map(port -> RedisURI.create(HOST, port)).toList();
        RedisURI.Builder sentinels = RedisURI.builder().withSentinelMasterId(PRIMARY);
        nodes.forEach(sentinels::withSentinel);
        RedisStringCommands<String, String> commands = switch (mode) {
            case "plain" -> io.lettuce.core.RedisClient.create(nodes.get(0)).connect().sync();
            case "cluster" -> RedisClusterClient.create(nodes).connect().sync();
            default -> io.lettuce.core.RedisClient.create(sentinels.build()).connect().sync();
        };
        return new Client(commands::set, commands::get);
    }

    static Client redisson(String mode, List<Integer> ports) {
        String[] nodes = ports.stream().map(port -> "redis://" + HOST + ":" + port).toArray(String[]::new);
        Config config = new Config();
        switch (mode) {
            case "plain" -> config.useSingleServer().setAddress(nodes[0]);
            case "cluster" -> config.useClusterServers().addNodeAddress(nodes);
            default -> config.useSentinelServers().setMasterName(PRIMARY).addSentinelAddress(nodes);
        }
        RedissonClient redisson = Redisson.create(config);
        return new Client((key, value) -> redisson.getBucket(key).set(value), key -> redisson.<String>getBucket(key).get());
    }
}
