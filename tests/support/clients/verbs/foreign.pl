# Verbs of Net::SFTP::Foreign, one a line with its arguments behind tabs; the login comes from the environment.
use strict;
use warnings;
use Net::SFTP::Foreign;
use open qw(:std :encoding(UTF-8));

my @proof = defined $ENV{PASSWORD} ? (password => $ENV{PASSWORD}) : (key_path => $ENV{KEY});
my $sftp = Net::SFTP::Foreign->new(
    $ENV{HOST}, port => $ENV{PORT}, user => $ENV{NAME}, timeout => 60, @proof,
    more => ['-F', '/dev/null', '-o', "UserKnownHostsFile=$ENV{KNOWN_HOSTS}", '-o', 'IdentitiesOnly=yes']);
$sftp->die_on_error('no login');
my %verbs = (
    put => sub { $sftp->put(@_) },
    get => sub { $sftp->get(@_) },
    names => sub { print map { "$_\n" } @{ $sftp->ls($_[0], names_only => 1) || [] } },
    make => sub { $sftp->mkdir(@_) },
    rename => sub { $sftp->rename(@_) },
    remove => sub { $sftp->remove(@_) },
    unmake => sub { $sftp->rmdir(@_) },
);
while (my $line = <STDIN>) {
    chomp $line;
    my ($verb, @arguments) = split /\t/, $line;
    $verbs{$verb}->(@arguments);
    $sftp->die_on_error($verb);
}
