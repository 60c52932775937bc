// Verbs of JSch, one a line with its arguments behind tabs; the login comes from the environment.
import com.jcraft.jsch.ChannelSftp;
import com.jcraft.jsch.JSch;
import com.jcraft.jsch.Session;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.Map;

class JschClient {
    public static void main(String[] words) throws Exception {
        Map<String, String> login = System.getenv();
        JSch jsch = new JSch();
        jsch.setKnownHosts(login.get("KNOWN_HOSTS"));
        Session session = jsch.getSession(login.get("NAME"), login.get("HOST"), Integer.parseInt(login.get("PORT")));
        if (login.containsKey("PASSWORD")) {
            session.setPassword(login.get("PASSWORD"));
        } else {
            jsch.addIdentity(login.get("KEY"));
        }
        session.connect(60_000);
        try {
            ChannelSftp sftp = (ChannelSftp) session.openChannel("sftp");
            sftp.connect();
            BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                run(sftp, line.split("\t"));
            }
        } finally {
            session.disconnect();
        }
    }

    private static void run(ChannelSftp sftp, String[] words) throws Exception {
        switch (words[0]) {
            case "put": sftp.put(words[1], words[2]); break;
            case "get": sftp.get(words[1], words[2]); break;
            case "make": sftp.mkdir(words[1]); break;
            case "rename": sftp.rename(words[1], words[2]); break;
            case "remove": sftp.rm(words[1]); break;
            case "unmake": sftp.rmdir(words[1]); break;
            default:
                PrintStream out = new PrintStream(System.out, true, "UTF-8");
                for (Object entry : sftp.ls(words[1])) {
                    out.println(((ChannelSftp.LsEntry) entry).getFilename());
                }
        }
    }
}
