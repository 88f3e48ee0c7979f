package greeter;

import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.loadbalancer.LoadBalancerClient;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** A web application that registers itself, and calls the service `backend` through Spring's load balancer. */
@SpringBootApplication
@RestController
public class Greeter {
    private final DiscoveryClient discovery;
    private final LoadBalancerClient balancer;

    Greeter(DiscoveryClient discovery, LoadBalancerClient balancer) {
        this.discovery = discovery;
        this.balancer = balancer;
    }

    @GetMapping("/services")
    List<String> services() {
        return discovery.getServices();
    }

    @GetMapping("/greeting")
    String greeting() {
        return "hello from " + RestClient.create().get().uri(balancer.choose("backend").getUri()).retrieve().body(String.class);
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Greeter.class, arguments);
    }
}
