//! The methods of the API.

use quorate_admin::command::Command;
use quorate_admin::metrics::grpc::MethodLabels;
use quorate_frontend::access::OpenTo;
use quorate_frontend::spans::Operation;

use crate::error::Error;

/// How many messages a call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One each way.
    Unary,
    /// One from the client, and any number back.
    ServerStream,
    /// Any number each way.
    BidiStream,
}

impl Shape {
    /// What gRPC's metrics call it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Shape::Unary => "unary",
            Shape::ServerStream => "server_stream",
            Shape::BidiStream => "bidi_stream",
        }
    }
}

/// Makes the closed set of methods out of one table.
macro_rules! methods {
    ($($service:literal { $($method:ident = $name:literal $shape:ident,)* })*) => {
        /// A method that the face has.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method {
            $($($method,)*)*
            /// An administration command, which shares the port.
            Admin(Command),
        }

        impl Method {
            /// The methods of etcd.
            const OWN: &[Method] = &[$($(Method::$method,)*)*];

            /// Its position in [`Method::all`].
            pub(crate) fn index(self) -> usize {
                enum Own { $($($method,)*)* }
                match self {
                    $($(Method::$method => Own::$method as usize,)*)*
                    Method::Admin(command) => Method::OWN.len() + command as usize,
                }
            }

            /// Its name on the wire.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $($(Method::$method => $name,)*)*
                    Method::Admin(command) => command.name(),
                }
            }

            /// The service that it belongs to.
            pub(crate) fn service(self) -> &'static str {
                match self {
                    $($(Method::$method => $service,)*)*
                    Method::Admin(_) => Command::SERVICE,
                }
            }

            /// How many messages it takes and gives.
            pub(crate) fn shape(self) -> Shape {
                match self {
                    $($(Method::$method => Shape::$shape,)*)*
                    Method::Admin(_) => Shape::Unary,
                }
            }
        }
    };
}

methods! {
    "etcdserverpb.KV" {
        Range = "Range" Unary,
        RangeStream = "RangeStream" ServerStream,
        Put = "Put" Unary,
        DeleteRange = "DeleteRange" Unary,
        Txn = "Txn" Unary,
        Compact = "Compact" Unary,
    }
    "etcdserverpb.Watch" {
        Watch = "Watch" BidiStream,
    }
    "etcdserverpb.Lease" {
        LeaseGrant = "LeaseGrant" Unary,
        LeaseRevoke = "LeaseRevoke" Unary,
        LeaseKeepAlive = "LeaseKeepAlive" BidiStream,
        LeaseTimeToLive = "LeaseTimeToLive" Unary,
        LeaseLeases = "LeaseLeases" Unary,
    }
    "etcdserverpb.Cluster" {
        MemberAdd = "MemberAdd" Unary,
        MemberRemove = "MemberRemove" Unary,
        MemberUpdate = "MemberUpdate" Unary,
        MemberList = "MemberList" Unary,
        MemberPromote = "MemberPromote" Unary,
    }
    "etcdserverpb.Auth" {
        AuthEnable = "AuthEnable" Unary,
        AuthDisable = "AuthDisable" Unary,
        AuthStatus = "AuthStatus" Unary,
        Authenticate = "Authenticate" Unary,
        UserAdd = "UserAdd" Unary,
        UserGet = "UserGet" Unary,
        UserList = "UserList" Unary,
        UserDelete = "UserDelete" Unary,
        UserChangePassword = "UserChangePassword" Unary,
        UserGrantRole = "UserGrantRole" Unary,
        UserRevokeRole = "UserRevokeRole" Unary,
        RoleAdd = "RoleAdd" Unary,
        RoleGet = "RoleGet" Unary,
        RoleList = "RoleList" Unary,
        RoleDelete = "RoleDelete" Unary,
        RoleGrantPermission = "RoleGrantPermission" Unary,
        RoleRevokePermission = "RoleRevokePermission" Unary,
    }
    "etcdserverpb.Maintenance" {
        Alarm = "Alarm" Unary,
        Status = "Status" Unary,
        Defragment = "Defragment" Unary,
        Hash = "Hash" Unary,
        HashKv = "HashKV" Unary,
        Snapshot = "Snapshot" ServerStream,
        MoveLeader = "MoveLeader" Unary,
        Downgrade = "Downgrade" Unary,
    }
    "quorate.Backup" {
        BackupSave = "Save" ServerStream,
    }
    "v3lockpb.Lock" {
        Lock = "Lock" Unary,
        Unlock = "Unlock" Unary,
    }
    "v3electionpb.Election" {
        Campaign = "Campaign" Unary,
        Proclaim = "Proclaim" Unary,
        Leader = "Leader" Unary,
        Observe = "Observe" ServerStream,
        Resign = "Resign" Unary,
    }
    "grpc.health.v1.Health" {
        HealthCheck = "Check" Unary,
        HealthWatch = "Watch" ServerStream,
    }
}

impl Method {
    /// All methods, in the order of their indexes.
    pub(crate) fn all() -> impl Iterator<Item = Method> {
        Method::OWN.iter().copied().chain(Command::ALL.iter().copied().map(Method::Admin))
    }

    /// The method's description for spans.
    pub(crate) fn operation(self) -> Operation {
        Operation { system: "grpc", service: self.service(), method: self.name() }
    }

    /// The method's description for metrics.
    pub(crate) fn labels(self) -> MethodLabels {
        let series = match self {
            Method::Range | Method::RangeStream => Some("etcd-reads"),
            Method::Put | Method::DeleteRange | Method::Txn => Some("etcd-writes"),
            _ => None,
        };
        let shape = self.shape().name();
        MethodLabels {
            service: self.service(),
            name: self.name(),
            shape,
            series,
            request_type: self.request_type(),
        }
    }

    /// etcd's name for its requests in metrics. etcd measures reads of keys, and what goes through its log.
    fn request_type(self) -> Option<&'static str> {
        Some(match self {
            Method::Range
            | Method::Put
            | Method::DeleteRange
            | Method::Txn
            | Method::LeaseGrant
            | Method::LeaseRevoke
            | Method::Alarm
            | Method::Authenticate
            | Method::AuthEnable
            | Method::AuthDisable
            | Method::AuthStatus => self.name(),
            Method::Compact => "Compaction",
            Method::UserAdd => "AuthUserAdd",
            Method::UserGet => "AuthUserGet",
            Method::UserList => "AuthUserList",
            Method::UserDelete => "AuthUserDelete",
            Method::UserChangePassword => "AuthUserChangePassword",
            Method::UserGrantRole => "AuthUserGrantRole",
            Method::UserRevokeRole => "AuthUserRevokeRole",
            Method::RoleAdd => "AuthRoleAdd",
            Method::RoleGet => "AuthRoleGet",
            Method::RoleList => "AuthRoleList",
            Method::RoleDelete => "AuthRoleDelete",
            Method::RoleGrantPermission => "AuthRoleGrantPermission",
            Method::RoleRevokePermission => "AuthRoleRevokePermission",
            _ => return None,
        })
    }

    /// The method at a path.
    pub(crate) fn at(path: &str) -> Option<Method> {
        let (service, name) = path.strip_prefix('/')?.split_once('/')?;
        Method::all().find(|method| name == method.name() && service == method.service())
    }

    /// Who may call it, as far as that doesn't depend on the keys.
    ///
    /// The rules are those of etcd 3.5.32. Before 3.5.28, any client could list the members and change alarms
    /// (CVE-2026-33413).
    pub(crate) fn open_to(self) -> OpenTo {
        match self {
            Method::MemberAdd
            | Method::MemberRemove
            | Method::MemberUpdate
            | Method::MemberPromote
            | Method::Defragment
            | Method::Hash
            | Method::HashKv
            | Method::Snapshot
            | Method::BackupSave
            | Method::MoveLeader
            | Method::Downgrade
            // The node refuses these by itself, but passwords are hashed before it is asked.
            | Method::UserAdd
            | Method::UserChangePassword => OpenTo::Root,
            // Stock clients look at alarms to see how a node is; to change one takes root.
            Method::MemberList
            | Method::Alarm
            | Method::Status => OpenTo::Users,
            Method::Admin(command) => command.open_to(),
            // The node checks the permissions for each request.
            _ => OpenTo::All,
        }
    }

    /// Whether the call could give Redis data away, destroy or stall it, or shut its operator out. A backup has its own check.
    pub(crate) fn endangers_redis_data(self) -> bool {
        match self {
            Method::MemberAdd
            | Method::MemberRemove
            | Method::MemberUpdate
            | Method::MemberPromote
            | Method::Alarm
            | Method::AuthEnable
            | Method::UserAdd
            | Method::UserChangePassword
            | Method::UserGrantRole => true,
            // These show the rules or the clients of Redis users.
            Method::Admin(Command::UserDescribe | Command::UserCheck | Command::ConnectionList) => {
                true
            }
            Method::Admin(Command::RoleDescribe | Command::AccessExport) => true,
            Method::Admin(command) => command.is_change() && command != Command::RangeSplit,
            _ => false,
        }
    }

    /// Whether the call needs no user, and an invalid token does not matter: a client with an expired token calls
    /// `Authenticate` for a new one, and probes have no token.
    pub(crate) fn needs_no_user(self) -> bool {
        matches!(self, Method::Authenticate | Method::HealthCheck | Method::HealthWatch)
    }

    /// Whether a [local login](crate::local_login) may call it: it shows the state of the cluster, or saves a backup.
    pub(crate) fn needs_no_majority(self) -> bool {
        match self {
            Method::Admin(command) => !command.is_change() && command != Command::ServiceList,
            _ => matches!(self, Method::Status | Method::MemberList | Method::BackupSave),
        }
    }

    /// Whether a call waits in a queue before it is answered, without a limit in time.
    pub(crate) fn waits_for_turn(self) -> bool {
        matches!(self, Method::Lock | Method::Campaign)
    }

    /// Whether its requests change something.
    pub(crate) fn is_change(self) -> bool {
        if let Method::Admin(command) = self {
            return command.is_change();
        }
        !matches!(
            self,
            Method::Range
                | Method::RangeStream
                | Method::HealthCheck
                | Method::HealthWatch
                | Method::Watch
                | Method::LeaseKeepAlive
                | Method::LeaseTimeToLive
                | Method::LeaseLeases
                | Method::MemberList
                | Method::AuthStatus
                | Method::UserGet
                | Method::UserList
                | Method::RoleGet
                | Method::RoleList
                | Method::Status
                | Method::Hash
                | Method::HashKv
                | Method::Leader
                | Method::Observe
        )
    }

    /// What to say of a path at which there is none. The reply repeats only the beginning of a long one.
    pub(crate) fn absence(path: &str) -> Error {
        const SHOWN_BYTES_MAX: usize = 256;
        let path = &path[..path.floor_char_boundary(SHOWN_BYTES_MAX)];
        let path = path.strip_prefix('/').unwrap_or(path);
        let (service, name) = path.rsplit_once('/').unwrap_or((path, ""));
        let (service, name) = (service.to_owned(), name.to_owned());
        match Method::all().any(|method| method.service() == service) {
            true => Error::UnknownMethod { name, service },
            false => Error::UnknownService(service),
        }
    }

    /// Whether its requests go through the log, and so may not be longer than the log takes.
    pub(crate) fn is_logged(self) -> bool {
        matches!(
            self,
            Method::Put
                | Method::DeleteRange
                | Method::Txn
                | Method::Compact
                | Method::Campaign
                | Method::Proclaim
        )
    }
}
