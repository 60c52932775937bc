# Verbs of net-sftp, one a line with its arguments behind tabs; the login comes from the environment.
require "net/sftp"

proof = if ENV["PASSWORD"]
          { password: ENV["PASSWORD"], auth_methods: ["password"] }
        else
          { keys: [ENV["KEY"]], keys_only: true, auth_methods: ["publickey"] }
        end
Net::SFTP.start(ENV["HOST"], ENV["NAME"], port: ENV["PORT"].to_i, config: false, use_agent: false, non_interactive: true,
                verify_host_key: :always, user_known_hosts_file: ENV["KNOWN_HOSTS"], **proof) do |sftp|
  $stdin.set_encoding("UTF-8")
  $stdin.each_line(chomp: true) do |line|
    verb, one, two = line.split("\t")
    case verb
    when "put" then sftp.upload!(one, two)
    when "get" then sftp.download!(one, two)
    when "names" then puts(sftp.dir.entries(one).map(&:name))
    when "make" then sftp.mkdir!(one)
    when "rename" then sftp.rename!(one, two)
    when "remove" then sftp.remove!(one)
    when "unmake" then sftp.rmdir!(one)
    end
  end
end
