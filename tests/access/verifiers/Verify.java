import java.io.FileInputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Checks the files of `quorate cert` in ./certs, as Java's TLS does. */
public class Verify {
    public static void main(String[] args) throws Exception {
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        store.setCertificateEntry("ca", chain("ca")[0]);
        var factory = TrustManagerFactory.getInstance("PKIX");
        factory.init(store);
        var trust = (X509TrustManager) factory.getTrustManagers()[0];
        trust.checkServerTrusted(chain("node-n1"), "ECDHE_ECDSA");
        trust.checkClientTrusted(chain("client-shop"), "EC");
        var key = Files.readString(Path.of("certs/client-shop.key")).replaceAll("-----.*-----", "");
        KeyFactory.getInstance("EC").generatePrivate(new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(key)));
    }

    static X509Certificate[] chain(String name) throws Exception {
        try (var file = new FileInputStream("certs/" + name + ".pem")) {
            return CertificateFactory.getInstance("X.509").generateCertificates(file).toArray(new X509Certificate[0]);
        }
    }
}
