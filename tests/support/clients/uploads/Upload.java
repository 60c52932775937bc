// Uploads with Commons Net or HttpURLConnection. ../uploaders.py describes the environment.
import java.io.*;
import java.net.*;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import javax.net.ssl.*;
import org.apache.commons.net.PrintCommandListener;
import org.apache.commons.net.ftp.*;

public class Upload {
    static String env(String name) { return System.getenv(name); }

    static SSLContext context() throws Exception {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null);
        store.setCertificateEntry("ca",
            CertificateFactory.getInstance("X.509").generateCertificate(new FileInputStream(env("SSL_CERT_FILE"))));
        TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }

    static boolean ftps(InputStream file, boolean setsType) throws Exception {
        FTPSClient ftp = new FTPSClient(context());
        ftp.addProtocolCommandListener(new PrintCommandListener(System.out, true));
        ftp.connect(env("HOST"), Integer.parseInt(env("PORT")));
        if (!ftp.login(env("NAME"), env("PASSWORD"))) return false;
        ftp.execPBSZ(0);
        ftp.execPROT("P");
        ftp.enterLocalPassiveMode();
        if (setsType) ftp.setFileType(FTP.BINARY_FILE_TYPE);
        String size = env("RESUME").isEmpty() ? null : ftp.getSize(env("REMOTE"));
        if (size != null) ftp.setRestartOffset(file.skip(Long.parseLong(size.trim())));
        boolean isStored = ftp.storeFile(env("REMOTE"), file);
        ftp.logout();
        return isStored;
    }

    static boolean https(InputStream file) throws Exception {
        Authenticator.setDefault(new Authenticator() {
            protected PasswordAuthentication getPasswordAuthentication() {
                return new PasswordAuthentication(env("NAME"), env("PASSWORD").toCharArray());
            }
        });
        HttpsURLConnection.setDefaultSSLSocketFactory(context().getSocketFactory());
        HttpURLConnection request = (HttpURLConnection) URI.create(env("URL")).toURL().openConnection();
        request.setRequestMethod("PUT");
        request.setDoOutput(true);
        try (OutputStream body = request.getOutputStream()) { file.transferTo(body); }
        System.out.println(request.getResponseCode());
        return request.getResponseCode() / 100 == 2;
    }

    public static void main(String[] options) throws Exception {
        InputStream file = new FileInputStream(env("LOCAL"));
        System.exit((env("URL").startsWith("ftp") ? ftps(file, options.length == 0) : https(file)) ? 0 : 1);
    }
}
