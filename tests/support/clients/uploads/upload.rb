# Uploads with Ruby's Net::FTP or Net::HTTP. ../uploaders.py describes the environment.
if ENV["URL"].start_with?("https")
  require "net/http"
  request = Net::HTTP::Put.new(URI(ENV["URL"]))
  request.basic_auth(ENV["NAME"], ENV["PASSWORD"])
  request.body = File.binread(ENV["LOCAL"])
  Net::HTTP.start(ENV["HOST"], ENV["PORT"], use_ssl: true) { |http| http.request(request).value }
else
  require "net/ftp"
  login = { username: ENV["NAME"], password: ENV["PASSWORD"] }
  Net::FTP.open(ENV["HOST"], port: ENV["PORT"].to_i, ssl: true, debug_mode: true, **login) do |ftp|
    ftp.resume = !ENV["RESUME"].empty?
    ftp.putbinaryfile(ENV["LOCAL"], ENV["REMOTE"])
  end
end
