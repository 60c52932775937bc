# Uploads with Perl's Net::FTP or HTTP::Tiny. ../uploaders.py describes the environment.
use strict;

open my $file, "<:raw", $ENV{LOCAL} or die $!;
if ($ENV{URL} =~ /^https/) {
    require HTTP::Tiny;
    my $url = $ENV{URL} =~ s{//}{//$ENV{NAME}:$ENV{PASSWORD}\@}r;
    my $response = HTTP::Tiny->new(verify_SSL => 1)->put($url, {content => do { local $/; <$file> }});
    $response->{success} or die "$response->{status} $response->{content}";
    exit;
}
require Net::FTP;
my $ftp = Net::FTP->new($ENV{HOST}, Port => $ENV{PORT}, Passive => 1, Debug => 1) or die $@;
$ftp->starttls && $ftp->login($ENV{NAME}, $ENV{PASSWORD}) or die $ftp->message;
$ftp->binary unless @ARGV;
my $stored = $ENV{RESUME} && $ftp->size($ENV{REMOTE});
seek $file, $stored, 0 if $stored;
($stored ? $ftp->append($file, $ENV{REMOTE}) : $ftp->put($ENV{LOCAL}, $ENV{REMOTE})) or die $ftp->message;
$ftp->quit;
